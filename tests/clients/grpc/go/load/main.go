// The load program of scripts/bench for Publish and Subscribe, and for the direct calls beside them. It prints a line of JSON.
//
//	semel-load-grpc produce|publish|atomic ADDRESS TOPIC RECORDS               1 KiB records, 100 to a call, 4 calls at a time
//	semel-load-grpc produce-one|publish-one|atomic-one ADDRESS TOPIC RECORDS   one record to a call, one call after the other
//	semel-load-grpc fetch|subscribe ADDRESS TOPIC RECORDS                      from the beginning; timed from the first answer
//
// For publish and atomic, TOPIC may be a comma-separated list. Records go to these topics in turn, and -one writes one record to each.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	pb "semel/examples/semel/v1"
)

const perCall, callers = 100, 4

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// writer gives a function that stores so many records by one call.
func writer(ctx context.Context, connection *grpc.ClientConn, call, topic string, records int) func() {
	value := make([]byte, 1024)
	if call == "produce" {
		batch := &pb.Records{Records: slices.Repeat([]*pb.Record{{Value: value}}, records)}
		request := &pb.ProduceRequest{Topic: topic, Payload: &pb.ProduceRequest_Records{Records: batch}}
		return func() { must(pb.NewLogServiceClient(connection).Produce(ctx, request)) }
	}
	request, topics := &pb.PublishRequest{Atomic: call == "atomic"}, strings.Split(topic, ",")
	for i := range records {
		request.Records = append(request.Records, &pb.PublishRecord{Topic: topics[i%len(topics)], Value: value})
	}
	return func() { must(pb.NewMessagingServiceClient(connection).Publish(ctx, request)) }
}

// reader gives a function that reads the next answer and counts its records.
func reader(ctx context.Context, connection *grpc.ClientConn, call, topic string) func() int {
	if call == "fetch" {
		request := &pb.FetchRequest{Topic: topic, Isolation: pb.Isolation_ISOLATION_READ_COMMITTED}
		stream := must(pb.NewLogServiceClient(connection).Fetch(ctx, request))
		return func() int { return len(must(stream.Recv()).GetRecords().GetRecords()) }
	}
	stream := must(pb.NewMessagingServiceClient(connection).Subscribe(ctx))
	subscription := &pb.Subscription{GroupId: fmt.Sprint("load-", os.Getpid()), Topics: []string{topic}, MaxInFlight: 10_000}
	must(0, stream.Send(&pb.SubscribeRequest{Kind: &pb.SubscribeRequest_Subscription{Subscription: subscription}}))
	return func() int {
		records := must(stream.Recv()).Records
		if len(records) > 0 {
			ack := &pb.Ack{Positions: []*pb.RecordPosition{records[len(records)-1].Position}}
			must(0, stream.Send(&pb.SubscribeRequest{Kind: &pb.SubscribeRequest_Ack{Ack: ack}}))
		}
		return len(records)
	}
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	call, isOneByOne := strings.CutSuffix(os.Args[1], "-one")
	connection := must(grpc.NewClient(os.Args[2], grpc.WithTransportCredentials(insecure.NewCredentials())))
	topic, records := os.Args[3], must(strconv.Atoi(os.Args[4]))
	switch {
	case call == "fetch" || call == "subscribe":
		read, first := reader(ctx, connection, call, topic), 0
		for first == 0 {
			first = read()
		}
		begin := time.Now()
		for count := first; count < records; {
			count += read()
		}
		fmt.Printf("{\"records\": %d, \"seconds\": %f}\n", records-first, time.Since(begin).Seconds())
	case isOneByOne:
		write, took := writer(ctx, connection, call, topic, 1+strings.Count(topic, ",")), make([]time.Duration, records)
		for i := range took {
			begin := time.Now()
			write()
			took[i] = time.Since(begin)
		}
		slices.Sort(took)
		fmt.Printf("{\"p50_ms\": %f}\n", took[records/2].Seconds()*1000)
	default:
		write := writer(ctx, connection, call, topic, perCall)
		write()
		var all sync.WaitGroup
		begin := time.Now()
		for range callers {
			all.Go(func() {
				for range records / perCall / callers {
					write()
				}
			})
		}
		all.Wait()
		fmt.Printf("{\"records\": %d, \"seconds\": %f}\n", records, time.Since(begin).Seconds())
	}
}
