package main

import (
	"bytes"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// consumer reads all partitions by assignment. Each record must be intact, in its key's partition, and later than its
// producer's last one there. So none counts twice, and the right count means that every record came.
type consumer struct {
	client   *kgo.Client
	last     [][producerCount]uint64 // by partition
	received atomic.Uint64
}

// newConsumer starts at the end of the topic, behind what earlier rounds wrote.
func newConsumer(ctx context.Context, to target, l *load) (*consumer, error) {
	admin, err := to.client()
	if err != nil {
		return nil, err
	}
	defer admin.Close()
	offsets, err := awaitEndOffsets(ctx, kadm.NewClient(admin), to.topic, l.partitions)
	if err != nil {
		return nil, err
	}
	options := []kgo.Opt{kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{to.topic: offsets})}
	if l.commitEvery > 0 {
		options = append(options, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}
	client, err := to.client(options...)
	return &consumer{client: client, last: make([][producerCount]uint64, l.partitions)}, err
}

// consume returns on the first error, or when ctx ends.
func (c *consumer) consume(ctx context.Context) error {
	for {
		fetches := c.client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("cannot fetch: %w", err)
		}
		for record := range fetches.RecordsAll() {
			if err := c.check(record); err != nil {
				return fmt.Errorf("partition %d, offset %d: %w", record.Partition, record.Offset, err)
			}
		}
		c.received.Add(uint64(fetches.NumRecords()))
	}
}

func (c *consumer) check(record *kgo.Record) error {
	id, ok := parseKey(record.Key)
	if !ok || partitionOf(record.Key, len(c.last)) != record.Partition || !bytes.Equal(record.Value, id.value()) {
		return fmt.Errorf("no producer sent this record, with key %x", record.Key)
	}
	last := &c.last[record.Partition][id.producer]
	if id.number <= *last {
		return fmt.Errorf("record %d of producer %d follows its record %d", id.number, id.producer, *last)
	}
	*last = id.number
	return nil
}

// await returns when exactly that many records have come.
func (c *consumer) await(ctx context.Context, acknowledged uint64) error {
	for c.received.Load() < acknowledged && ctx.Err() == nil {
		time.Sleep(2 * time.Millisecond)
	}
	if received := c.received.Load(); received != acknowledged {
		return fmt.Errorf("the consumer got %d records, and %d were acknowledged", received, acknowledged)
	}
	return nil
}
