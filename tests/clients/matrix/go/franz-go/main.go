// The client matrix's driver for franz-go.
package main

import (
	"context"
	"log"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"semel/tests/clients/matrix/driver"
)

func main() { driver.Run(producer, consume) }

func producer(broker, topic string) driver.Send {
	client := driver.Must(kgo.NewClient(kgo.SeedBrokers(broker), kgo.DefaultProduceTopic(topic)))
	return func(words []string) map[int]int64 {
		var records []*kgo.Record
		for _, word := range words {
			data := []byte(word)
			records = append(records, &kgo.Record{Key: data, Value: data, Headers: []kgo.RecordHeader{{Key: driver.Header, Value: data}}})
		}
		offsets := map[int]int64{}
		for _, result := range client.ProduceSync(context.Background(), records...) {
			if result.Err != nil {
				log.Print(result.Err)
				continue
			}
			offsets[slices.Index(records, result.Record)] = result.Record.Offset
		}
		return offsets
	}
}

func consume(broker string, to driver.Subscription) {
	options := []kgo.Opt{kgo.SeedBrokers(broker), kgo.ConsumerGroup(to.Group), kgo.ConsumeTopics(to.Topics...)}
	if to.ReadCommitted {
		options = append(options, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}
	client := driver.Must(kgo.NewClient(options...))
	for {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(topic string, _ int32, err error) { log.Println(topic, err) })
		fetches.EachRecord(func(record *kgo.Record) { driver.Print(record.Topic, record.Offset, record.Key, record.Value) })
	}
}
