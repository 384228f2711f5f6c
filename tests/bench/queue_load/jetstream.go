package main

import (
	"context"
	"fmt"
	"log"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const consumerName = "workers"

// jetStream pulls and acknowledges on two lasting inboxes. The client's own Fetch subscribes anew for each batch, and its DoubleAck
// waits for one confirmation at a time, so both would understate the server's rate.
type jetStream struct {
	connection                *nats.Conn
	api                       jetstream.JetStream
	deliveries, confirmations *nats.Subscription
}

func connectJetStream(address string) *jetStream {
	connection := must(nats.Connect("nats://"+address, nats.NoReconnect(), nats.Timeout(callTimeout)))
	return &jetStream{connection, must(jetstream.New(connection, jetstream.WithDefaultTimeout(2*time.Second))),
		must(connection.SubscribeSync(nats.NewInbox())), must(connection.SubscribeSync(nats.NewInbox()))}
}

func (j *jetStream) create() {
	stream := jetstream.StreamConfig{Name: *name, Storage: jetstream.FileStorage, Replicas: 1 + strings.Count(*servers, ",")}
	must(0, stream.Retention.UnmarshalJSON([]byte(strconv.Quote(*retention))))
	consumer := jetstream.ConsumerConfig{Durable: consumerName, AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: -1}
	patiently(func() (jetstream.Stream, error) { return j.api.CreateStream(context.Background(), stream) })
	patiently(func() (jetstream.Consumer, error) { return j.api.CreateConsumer(context.Background(), *name, consumer) })
}

func (j *jetStream) describe() figures {
	return patiently(func() (figures, error) {
		consumer, err := j.api.Consumer(context.Background(), *name, consumerName)
		if err != nil {
			return nil, err
		}
		info := consumer.CachedInfo()
		if strings.Contains(*servers, ",") && (info.Cluster == nil || info.Cluster.Leader == "") {
			return nil, fmt.Errorf("%s has no leader", *name)
		}
		return figures{"ready": info.NumPending, "running": info.NumAckPending}, nil
	})
}

func (j *jetStream) publish(values [][]byte) {
	var futures []jetstream.PubAckFuture
	for _, value := range values {
		futures = append(futures, must(j.api.PublishAsync(*name, value)))
	}
	deadline := time.After(callTimeout)
	for _, future := range futures {
		select {
		case <-future.Ok():
		case err := <-future.Err():
			log.Fatal(err)
		case <-deadline:
			log.Fatal("a job was not stored in time")
		}
	}
}

// next returns an inbox's next message, unless that reports an error.
func next(inbox *nats.Subscription) *nats.Msg {
	message := must(inbox.NextMsg(callTimeout))
	if message.Header.Get("Status") != "" {
		log.Fatal(message.Header)
	}
	return message
}

func (j *jetStream) finish(count int) (values [][]byte) {
	pull := fmt.Appendf(nil, `{"batch":%d,"expires":%d}`, count, callTimeout)
	must(0, j.connection.PublishRequest("$JS.API.CONSUMER.MSG.NEXT."+*name+"."+consumerName, j.deliveries.Subject, pull))
	receipts := make([]string, count)
	for i := range receipts {
		message := next(j.deliveries)
		receipts[i], values = message.Reply, append(values, message.Data)
	}
	for _, receipt := range receipts {
		must(0, j.connection.PublishRequest(receipt, j.confirmations.Subject, []byte("+ACK")))
	}
	for range receipts {
		next(j.confirmations)
	}
	return values
}
