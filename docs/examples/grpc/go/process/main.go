// The deprecated Process call. For a new application, start with ../worker.
// Bills orders in parallel. Each order gets exactly one invoice or one dead-letter record.
// ../../../README.md says how the stubs are made.
//
//	semel topic create orders invoices orders.dead
//	echo 250 | semel produce orders
//	go run ./process 127.0.0.1:9190 orders invoices
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"sync"
	"time"

	"semel/examples/connection"
	queue "semel/examples/semel/queue/v1"
	pb "semel/examples/semel/v1"
)

const handlers, ackTimeout = 8, 10 * time.Second

// Replace bill with your own work, and give that a timeout. Here, an order's value is the milliseconds that it takes.
func bill(order *pb.ReceivedRecord) ([]byte, error) {
	millis, err := strconv.Atoi(string(order.Value))
	if err != nil {
		return nil, err
	}
	time.Sleep(time.Duration(millis) * time.Millisecond)
	return append([]byte("invoice for "), order.Key...), nil
}

func answer(delivery *queue.Delivery, invoices string) *queue.ProcessRequest {
	fmt.Printf("billing %s, attempt %d\n", delivery.Record.Key, delivery.DeliveryCount)
	invoice, err := bill(delivery.Record)
	if err != nil {
		return &queue.ProcessRequest{Nacks: []*queue.DeliveryNack{{Id: delivery.Id, Error: err.Error()}}}
	}
	outputs := []*pb.PublishRecord{{Topic: invoices, Value: invoice}}
	return &queue.ProcessRequest{Acks: []*queue.DeliveryAck{{Id: delivery.Id, Outputs: outputs}}}
}

// handle extends a delivery until its answer is ready.
func handle(delivery *queue.Delivery, invoices string, send func(*queue.ProcessRequest)) {
	done := make(chan *queue.ProcessRequest)
	go func() { done <- answer(delivery, invoices) }()
	for {
		select {
		case request := <-done:
			send(request)
			return
		case <-time.After(ackTimeout / 3):
			send(&queue.ProcessRequest{Extensions: []*queue.DeliveryExtension{{Id: delivery.Id}}})
		}
	}
}

// process runs one stream. If it fails, the next stream receives the uncommitted orders again.
func process(semel queue.QueueServiceClient, orders, invoices string) error {
	stream, err := semel.Process(context.Background())
	if err != nil {
		return err
	}
	var sending sync.Mutex
	send := func(request *queue.ProcessRequest) {
		sending.Lock()
		defer sending.Unlock()
		_ = stream.Send(request) // A failure ends the stream, and Recv returns the reason.
	}
	send(&queue.ProcessRequest{Subscription: &queue.QueueSubscription{
		GroupId: orders + "-workers", Topics: []string{orders}, DeadLetterTopic: orders + ".dead",
		MaxInFlight: handlers, AckTimeoutMs: int32(ackTimeout.Milliseconds()),
	}})
	for {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		for _, delivery := range response.Deliveries {
			go handle(delivery, invoices, send) // MaxInFlight limits how many run.
		}
		for _, rejection := range response.Rejections {
			log.Printf("delivery %d: %s", rejection.Id, rejection.Message)
		}
	}
}

func main() {
	semel := queue.NewQueueServiceClient(connection.Open(os.Args[1]))
	connection.Retry(func() error { return process(semel, os.Args[2], os.Args[3]) })
}
