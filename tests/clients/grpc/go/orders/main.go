// Each order stored once and billed once, with generated stubs and the address of any broker, or of a load balancer.
// ../main.go says how the stubs are made.
//
//	semel topic create orders --set semel.idempotency.keys=true; semel topic create invoices
//	echo order-123 | go run ./orders take 127.0.0.1:9190 orders
//	go run ./orders bill 127.0.0.1:9190 orders invoices
package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	pb "semel/tests/clients/grpc/go/semel/v1"
)

func retry(call func() error) {
	for {
		switch err := call(); status.Code(err) {
		case codes.OK:
			return
		case codes.Unavailable, codes.Aborted, codes.ResourceExhausted, codes.DeadlineExceeded:
			log.Println("again, after", err)
			time.Sleep(200 * time.Millisecond)
		default:
			log.Fatal(err)
		}
	}
}

// take is safe to call again, also after a restart, because of the idempotency key.
func take(semel pb.MessagingServiceClient, topic, order string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	record := &pb.PublishRecord{Topic: topic, Value: []byte(order), IdempotencyKey: order}
	response, err := semel.Publish(ctx, &pb.PublishRequest{Records: []*pb.PublishRecord{record}})
	if err != nil {
		return err
	}
	result, verb := response.Results[0], "is"
	if result.Duplicate {
		verb = "was already"
	}
	fmt.Printf("%s %s at %d/%d\n", order, verb, result.Partition, result.Offset)
	return nil
}

// bill acknowledges each order with its invoice: the two are one transaction.
func bill(semel pb.MessagingServiceClient, orders, invoices string) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	stream, err := semel.Subscribe(ctx)
	if err != nil {
		return err
	}
	subscription := &pb.Subscription{GroupId: orders + "-billing", Topics: []string{orders}}
	err = stream.Send(&pb.SubscribeRequest{Kind: &pb.SubscribeRequest_Subscription{Subscription: subscription}})
	// Send gives EOF for a stream that has ended, and Recv says why it did.
	for err == nil || err == io.EOF {
		var response *pb.SubscribeResponse
		if response, err = stream.Recv(); err != nil {
			break
		}
		for _, order := range response.Records {
			invoice := &pb.PublishRecord{Topic: invoices, Value: append([]byte("invoice for "), order.Value...)}
			ack := &pb.Ack{Positions: []*pb.RecordPosition{order.Position}, Outputs: []*pb.PublishRecord{invoice}}
			if err = stream.Send(&pb.SubscribeRequest{Kind: &pb.SubscribeRequest_Ack{Ack: ack}}); err != nil {
				break
			}
		}
	}
	return err
}

func main() {
	connection, err := grpc.NewClient(os.Args[2], grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		log.Fatal(err)
	}
	semel := pb.NewMessagingServiceClient(connection)
	if os.Args[1] == "take" {
		for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
			retry(func() error { return take(semel, os.Args[3], lines.Text()) })
		}
	} else {
		retry(func() error { return bill(semel, os.Args[3], os.Args[4]) })
	}
}
