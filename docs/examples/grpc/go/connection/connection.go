// Package connection has the channel options and retries that the examples share.
package connection

import (
	"log"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
)

const attempts = 120

// Open returns a channel to any broker, or to a load balancer.
func Open(address string) *grpc.ClientConn {
	connection, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		// Without keepalive, a stream waits forever for a broker that has stopped responding.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 10 * time.Second}),
		// Records arrive decompressed, and can exceed the default of 4 MiB.
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(128<<20)))
	if err != nil {
		log.Fatal(err)
	}
	return connection
}

// IsTransient reports whether a call that failed may succeed later.
// A status without details comes from gRPC or a proxy. There, ResourceExhausted means the receive limit, which is permanent.
func IsTransient(err error) bool {
	hasDetails := len(status.Convert(err).Details()) > 0
	switch status.Code(err) {
	case codes.Unavailable, codes.DeadlineExceeded:
		return true
	case codes.Aborted, codes.ResourceExhausted:
		return hasDetails
	case codes.Internal, codes.Canceled, codes.Unknown:
		return !hasDetails
	}
	return false
}

// Retry repeats a call until it succeeds, and ends the program at a permanent error.
func Retry(call func() error) {
	for failures := 1; ; failures++ {
		started := time.Now()
		err := call()
		if err == nil {
			return
		}
		// A stream that lasted for minutes was working, so the count starts again.
		if time.Since(started) > 2*time.Minute {
			failures = 1
		}
		if !IsTransient(err) || failures == attempts {
			log.Fatal(err)
		}
		log.Println("again, after", err)
		time.Sleep(min(time.Duration(failures)*100*time.Millisecond, time.Second))
	}
}
