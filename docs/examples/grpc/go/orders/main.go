// Each order stored once and billed once, with generated stubs and the address of any broker, or of a load balancer.
// ../../../README.md says how the stubs are made.
//
//	semel topic create orders; semel topic create invoices
//	echo order-123 | go run ./orders take 127.0.0.1:9190 orders
//	go run ./orders bill 127.0.0.1:9190 orders invoices
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"time"

	"semel/examples/connection"
	pb "semel/examples/semel/v1"
)

const maxInFlight = 1000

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
	// Behind a proxy, Send can block until more responses are read, so it has its own goroutine.
	requests := make(chan *pb.SubscribeRequest, maxInFlight)
	defer close(requests)
	go func() {
		for request := range requests {
			_ = stream.Send(request) // A failure ends the stream, and Recv returns the reason.
		}
	}()
	subscription := &pb.Subscription{GroupId: orders + "-billing", Topics: []string{orders}, MaxInFlight: maxInFlight}
	requests <- &pb.SubscribeRequest{Kind: &pb.SubscribeRequest_Subscription{Subscription: subscription}}
	for {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		for _, order := range response.Records {
			invoice := &pb.PublishRecord{Topic: invoices, Value: append([]byte("invoice for "), order.Value...)}
			ack := &pb.Ack{Positions: []*pb.RecordPosition{order.Position}, Outputs: []*pb.PublishRecord{invoice}}
			requests <- &pb.SubscribeRequest{Kind: &pb.SubscribeRequest_Ack{Ack: ack}}
		}
	}
}

func main() {
	semel := pb.NewMessagingServiceClient(connection.Open(os.Args[2]))
	if os.Args[1] == "take" {
		for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
			connection.Retry(func() error { return take(semel, os.Args[3], lines.Text()) })
		}
	} else {
		connection.Retry(func() error { return bill(semel, os.Args[3], os.Args[4]) })
	}
}
