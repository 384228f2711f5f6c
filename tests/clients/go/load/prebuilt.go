package main

import (
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	requestsInFlight  = 5
	batchesPerRequest = 50
	// Where a batch's fields are.
	lengthAt, crcAt, attributesAt, headerBytes = 8, 17, 21, 61
)

// prebuilt is a load that costs its client almost nothing: one encoded batch is sent again and again, and the reader only
// skips from batch to batch.
type prebuilt struct {
	partitions, records int
	measured            phase

	batch                  []byte
	acknowledged, received atomic.Int64 // batches
}

// share is some partitions of one leader.
type share struct {
	leader     int
	partitions []int32
}

func prebuiltFlags(flags *flag.FlagSet) *prebuilt {
	p := &prebuilt{}
	flags.IntVar(&p.partitions, "partitions", 1, "the number of partitions that the topic has")
	flags.IntVar(&p.records, "records", 1, "records of 1 KiB in each batch")
	flags.DurationVar(&p.measured.duration, "duration", 4*time.Second, "how long to measure")
	flags.Int64Var(&p.measured.bytes, "bytes", 0, "stop earlier, after this many bytes of batches; 0 is no limit")
	return p
}

func (p *prebuilt) run(ctx context.Context, to target) error {
	if p.partitions < 1 || p.records < 1 || p.measured.duration <= 0 || p.measured.bytes < 0 {
		return errors.New("-partitions, -records and -duration must be positive, and -bytes must not be negative")
	}
	p.batch = encodeBatch(p.records)
	return failFast(ctx, func(ctx context.Context, fail context.CancelCauseFunc) error {
		clients := make([]*kgo.Client, producerCount+1)
		for number := range clients {
			var err error
			if clients[number], err = to.client(); err != nil {
				return err
			}
		}
		reader, admin := clients[0], kadm.NewClient(clients[0])
		ends, err := awaitEndOffsets(ctx, admin, to.topic, p.partitions)
		if err != nil {
			return err
		}
		topics, err := admin.ListTopics(ctx, to.topic)
		if err != nil {
			return err
		}
		topic, byLeader := topics[to.topic], map[int][]int32{}
		for _, partition := range topic.Partitions.Sorted() {
			byLeader[int(partition.Leader)] = append(byLeader[int(partition.Leader)], partition.Partition)
		}
		var shares []share
		for leader, partitions := range byLeader {
			go func() { fail(p.tail(ctx, reader, topic, share{leader, partitions}, ends)) }()
			for some := range slices.Chunk(partitions, batchesPerRequest) {
				shares = append(shares, share{leader, some})
			}
		}
		return measure(p.measured, func(limit phase) (figures, error) { return p.produce(ctx, clients[1:], topic, shares, limit) })
	})
}

// produce runs a phase until the reader has all its batches.
func (p *prebuilt) produce(ctx context.Context, clients []*kgo.Client, topic kadm.TopicDetail, shares []share, limit phase) (figures, error) {
	begin, before := time.Now(), p.acknowledged.Load()
	bytes := func() int64 { return (p.acknowledged.Load() - before) * int64(len(p.batch)) }
	var turn atomic.Int64
	err := together(len(clients)*requestsInFlight, func(number int) error {
		for time.Since(begin) < limit.duration && (limit.bytes == 0 || bytes() < limit.bytes) {
			if err := p.send(ctx, clients[number%len(clients)], topic, shares[turn.Add(1)%int64(len(shares))]); err != nil {
				return fmt.Errorf("cannot produce: %w", err)
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	acknowledged := time.Now()
	for p.received.Load() < p.acknowledged.Load() && ctx.Err() == nil {
		time.Sleep(2 * time.Millisecond)
	}
	if p.received.Load() != p.acknowledged.Load() {
		return nil, fmt.Errorf("the reader got %d batches, and %d were acknowledged", p.received.Load(), p.acknowledged.Load())
	}
	return figures{"seconds": acknowledged.Sub(begin).Seconds(), "consumer_lag_ms": milliseconds(time.Since(acknowledged)),
		"bytes": float64(bytes()), "batches": float64(p.acknowledged.Load() - before)}, nil
}

func (p *prebuilt) send(ctx context.Context, client *kgo.Client, topic kadm.TopicDetail, to share) error {
	request, part := kmsg.NewPtrProduceRequest(), kmsg.ProduceRequestTopic{Topic: topic.Topic, TopicID: topic.ID}
	for _, partition := range to.partitions {
		part.Partitions = append(part.Partitions, kmsg.ProduceRequestTopicPartition{Partition: partition, Records: p.batch})
	}
	request.Acks, request.TimeoutMillis, request.Topics = -1, 30_000, append(request.Topics, part)
	response, err := request.RequestWith(ctx, client.Broker(to.leader))
	if err != nil {
		return err
	}
	for _, topic := range response.Topics {
		for _, partition := range topic.Partitions {
			if err := kerr.ErrorForCode(partition.ErrorCode); err != nil {
				return err
			}
			p.acknowledged.Add(1)
		}
	}
	return nil
}

// tail fetches with a consumer's default sizes, and returns on the first error.
func (p *prebuilt) tail(ctx context.Context, client *kgo.Client, topic kadm.TopicDetail, from share, ends map[int32]kgo.Offset) error {
	request, part := kmsg.NewPtrFetchRequest(), kmsg.FetchRequestTopic{Topic: topic.Topic, TopicID: topic.ID}
	positions := map[int32]*int64{}
	part.Partitions = make([]kmsg.FetchRequestTopicPartition, len(from.partitions))
	for index, partition := range from.partitions {
		one := &part.Partitions[index]
		one.Default()
		one.Partition, one.FetchOffset, one.PartitionMaxBytes = partition, ends[partition].EpochOffset().Offset, 1<<20
		positions[partition] = &one.FetchOffset
	}
	request.MaxWaitMillis, request.MinBytes, request.MaxBytes, request.Topics = 500, 1, 50<<20, append(request.Topics, part)
	for {
		response, err := request.RequestWith(ctx, client.Broker(from.leader))
		if err == nil {
			err = kerr.ErrorForCode(response.ErrorCode)
		}
		if err != nil {
			return fmt.Errorf("cannot fetch: %w", err)
		}
		for _, topic := range response.Topics {
			for _, got := range topic.Partitions {
				if err := errors.Join(kerr.ErrorForCode(got.ErrorCode), p.skip(got.RecordBatches, positions[got.Partition])); err != nil {
					return fmt.Errorf("cannot fetch partition %d: %w", got.Partition, err)
				}
			}
		}
	}
}

// skip moves a position over whole batches, which must be the prebuilt one without a gap. Kafka may cut the last one off.
func (p *prebuilt) skip(batches []byte, position *int64) error {
	for ; len(batches) >= len(p.batch); batches = batches[len(p.batch):] {
		if int64(binary.BigEndian.Uint64(batches)) != *position || !slices.Equal(batches[crcAt:headerBytes], p.batch[crcAt:headerBytes]) {
			return fmt.Errorf("offset %d has another batch", *position)
		}
		*position += int64(p.records)
		p.received.Add(1)
	}
	return nil
}

func encodeBatch(count int) []byte {
	now := time.Now().UnixMilli()
	batch := kmsg.RecordBatch{PartitionLeaderEpoch: -1, Magic: 2, LastOffsetDelta: int32(count - 1), FirstTimestamp: now, MaxTimestamp: now,
		ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1, NumRecords: int32(count)}
	for number := range count {
		record := kmsg.Record{OffsetDelta: int32(number), Value: values[number%len(values)][:]}
		// A length of zero takes one byte.
		record.Length = int32(len(record.AppendTo(nil)) - 1)
		batch.Records = record.AppendTo(batch.Records)
	}
	bytes := batch.AppendTo(nil)
	binary.BigEndian.PutUint32(bytes[lengthAt:], uint32(len(bytes)-lengthAt-4))
	binary.BigEndian.PutUint32(bytes[crcAt:], crc32.Checksum(bytes[attributesAt:], crc32.MakeTable(crc32.Castagnoli)))
	return bytes
}
