// A worker of a named queue: it bills orders in parallel, and each order gets exactly one invoice.
// ../../../README.md says how the stubs are made.
//
//	semel topic create orders invoices
//	semel queue create billing --topic orders
//	echo '{"order": 1, "total": 80}' | semel produce orders
//	go run ./worker 127.0.0.1:9190 billing invoices
//
// Separate several addresses with commas. On SIGTERM or Ctrl-C, running jobs get 25 seconds, and are then returned to the queue.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"
	"os/signal"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"semel/examples/connection"
	jobs "semel/examples/semel/jobs/v1"
	pb "semel/examples/semel/v1"
)

const concurrency, shutdownTimeout = 8, 25 * time.Second

// Replace bill with your own work. It must return when ctx ends. Here, an order's "millis" is the time that it takes.
func bill(ctx context.Context, job *jobs.Job) ([]byte, error) {
	var order struct{ Order, Total, Millis int64 }
	if err := json.Unmarshal(job.Record.Value, &order); err != nil {
		return nil, err
	}
	select {
	case <-time.After(time.Duration(order.Millis) * time.Millisecond):
		return json.Marshal(map[string]int64{"order": order.Order, "due": order.Total})
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

type worker struct {
	brokers         []jobs.JobServiceClient
	current         atomic.Uint32
	queue, invoices string
}

// call tries one broker. After a transient error it returns nil, and the next call goes to the next broker.
func call[Request, Response any](w *worker, timeout time.Duration, request *Request,
	method func(jobs.JobServiceClient, context.Context, *Request, ...grpc.CallOption) (*Response, error)) *Response {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	current := w.current.Load()
	response, err := method(w.brokers[int(current)%len(w.brokers)], ctx, request)
	if err != nil {
		if !connection.IsTransient(err) {
			log.Fatal(err)
		}
		log.Println("again, after", err)
		w.current.CompareAndSwap(current, current+1)
		time.Sleep(200 * time.Millisecond)
	}
	return response
}

// settle repeats a request with one receipt until it has an outcome.
func (w *worker) settle(timeout time.Duration, request *jobs.SettleRequest) *jobs.SettleResult {
	request.Queue = w.queue
	for {
		if response := call(w, timeout, request, jobs.JobServiceClient.Settle); response != nil {
			if result := response.Results[0]; result.Outcome != jobs.Outcome_OUTCOME_RETRY {
				return result
			}
			time.Sleep(200 * time.Millisecond)
		}
	}
}

// extend keeps a job leased. It returns when ctx ends, or when the lease is lost.
func (w *worker) extend(ctx context.Context, job *jobs.Job) {
	interval := time.Duration(job.LeaseMs) * time.Millisecond / 3
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(interval):
			request := &jobs.SettleRequest{Extensions: []*jobs.Extension{{Receipt: job.Receipt, LeaseMs: job.LeaseMs}}}
			if w.settle(max(interval, 2*time.Second), request).Outcome != jobs.Outcome_OUTCOME_APPLIED {
				return
			}
		}
	}
}

// handle runs a job, and keeps it leased until its result is stored.
func (w *worker) handle(ctx context.Context, job *jobs.Job) {
	log.Printf("billing %s, attempt %d", job.Id, job.Attempt)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { w.extend(ctx, job); cancel() }()
	request := &jobs.SettleRequest{}
	if invoice, err := bill(ctx, job); err == nil {
		request.Acks = []*jobs.Ack{{Receipt: job.Receipt, Outputs: []*pb.PublishRecord{{Topic: w.invoices, Value: invoice}}}}
	} else if ctx.Err() == nil {
		request.Nacks = []*jobs.Nack{{Receipt: job.Receipt, Error: err.Error()}}
	} else {
		request.Releases = []*jobs.Release{{Receipt: job.Receipt}}
	}
	if result := w.settle(time.Minute, request); result.Outcome != jobs.Outcome_OUTCOME_APPLIED {
		log.Printf("job %s: %s %s", job.Id, result.Outcome, result.Error.GetMessage())
	}
}

// work runs one job at a time. It never cancels a Receive, whose job would then count as failed, so it asks for a short wait.
func (w *worker) work(receiving, running context.Context) {
	for receiving.Err() == nil {
		request := &jobs.ReceiveRequest{Queue: w.queue, WaitMs: proto.Int32(2000)}
		for _, job := range call(w, 30*time.Second, request, jobs.JobServiceClient.Receive).GetJobs() {
			if receiving.Err() == nil {
				w.handle(running, job)
			} else {
				w.settle(time.Minute, &jobs.SettleRequest{Releases: []*jobs.Release{{Receipt: job.Receipt}}})
			}
		}
	}
}

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: worker ADDRESSES QUEUE OUTPUT_TOPIC")
	}
	w := &worker{queue: os.Args[2], invoices: os.Args[3]}
	for address := range strings.SplitSeq(os.Args[1], ",") {
		w.brokers = append(w.brokers, jobs.NewJobServiceClient(connection.Open(address)))
	}
	receiving, restoreSignals := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	running, cancel := context.WithCancel(context.Background())
	context.AfterFunc(receiving, func() {
		restoreSignals() // A second signal ends the process.
		time.AfterFunc(shutdownTimeout, cancel)
		time.AfterFunc(shutdownTimeout+3*time.Second, func() { log.Fatal("stopping with jobs that are not settled") })
	})
	var workers sync.WaitGroup
	for range concurrency {
		workers.Go(func() { w.work(receiving, running) })
	}
	workers.Wait()
}
