package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// orders is an order service on franz-go. tests/e2e/orders.rs describes the steps and the output.
func orders(ctx context.Context, bootstrap string, steps []string) error {
	// Idempotent, and compressed with snappy, unless told otherwise.
	producer, err := kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.ManualFlushing())
	if err != nil {
		return err
	}
	defer producer.Close()
	for _, step := range steps {
		var lines []string
		switch words := strings.Fields(step); words[0] {
		case "send":
			lines, err = sendOrders(ctx, producer, words[1], words[2:])
		case "unconfirmed":
			_, err = sendOrders(ctx, producer, words[1], words[2:])
		case "read":
			lines, err = readOrders(ctx, bootstrap, words[1])
		case "stall":
			time.Sleep(2 * limit)
		default:
			err = fmt.Errorf("%s is no step", step)
		}
		if err != nil {
			return err
		}
		for _, line := range lines {
			fmt.Println(line)
		}
	}
	return nil
}

// sendOrders sends the records as one batch, and returns a line for each.
func sendOrders(ctx context.Context, producer *kgo.Client, topic string, records []string) ([]string, error) {
	lines := make([]string, len(records))
	for index, text := range records {
		key, rest, _ := strings.Cut(text, "=")
		value, expected, isConditional := strings.Cut(rest, "@")
		record := &kgo.Record{Topic: topic, Key: []byte(value), Value: []byte(value)}
		if key != "-" {
			record.Headers = append(record.Headers, kgo.RecordHeader{Key: "idempotency-key", Value: []byte(key)})
		}
		if isConditional {
			record.Headers = append(record.Headers, kgo.RecordHeader{Key: "semel-expected-offset", Value: []byte(expected)})
		}
		producer.Produce(ctx, record, func(record *kgo.Record, err error) {
			if err != nil {
				lines[index] = fmt.Sprintf("refused %s %v", text, err)
			} else {
				lines[index] = fmt.Sprintf("stored %s %d", text, record.Offset)
			}
		})
	}
	waiting := time.AfterFunc(time.Second, func() { fmt.Println("waiting", records[0]) })
	defer waiting.Stop()
	return lines, producer.Flush(ctx)
}

// readOrders reads up to the high watermark, so the partition's last offset must have a record.
func readOrders(ctx context.Context, bootstrap, topic string) ([]string, error) {
	consumer, err := kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.ConsumeTopics(topic))
	if err != nil {
		return nil, err
	}
	defer consumer.Close()
	line, isAtEnd := "read", false
	for !isAtEnd {
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return nil, fmt.Errorf("after %s: %w", line, err)
		}
		fetches.EachPartition(func(partition kgo.FetchTopicPartition) {
			for _, record := range partition.Records {
				line += fmt.Sprintf(" %d:%s", record.Offset, record.Value)
				isAtEnd = record.Offset+1 == partition.HighWatermark
			}
		})
	}
	return []string{line}, nil
}
