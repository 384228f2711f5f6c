package main

import (
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	recordsPerTransaction = 10
	smallValueBytes       = 100
	// More than one worker reads in a round.
	inputRecords = 3_000_000
)

// commits is a load of small transactions, one after the other in each worker, with a read_committed reader.
type commits struct {
	partitions, workers int
	input               string
	measured            phase

	began time.Time
	mutex sync.Mutex
	// How many records of each transaction the reader has seen so far, by the start of its values.
	partial map[[16]byte]int
	// From a transaction's beginning until the reader has all its records.
	visible []time.Duration
}

func commitsFlags(flags *flag.FlagSet) *commits {
	c := &commits{began: time.Now(), partial: map[[16]byte]int{}}
	flags.IntVar(&c.partitions, "partitions", 1, "the number of partitions that the topic has")
	flags.IntVar(&c.workers, "workers", 1, "the number of transactional producers")
	flags.StringVar(&c.input, "input", "", "each worker reads this `topic` in a group of its own, and commits its offsets in the transactions")
	flags.DurationVar(&c.measured.duration, "duration", 4*time.Second, "how long to measure")
	return c
}

func (c *commits) run(ctx context.Context, to target) error {
	if c.partitions < 1 || c.workers < 1 || c.measured.duration <= 0 {
		return errors.New("-partitions, -workers and -duration must be positive")
	}
	return failFast(ctx, func(ctx context.Context, fail context.CancelCauseFunc) error {
		plain, err := to.client()
		if err != nil {
			return err
		}
		ends, err := awaitEndOffsets(ctx, kadm.NewClient(plain), to.topic, c.partitions)
		if err != nil {
			return err
		}
		if err := c.fill(ctx, plain); err != nil {
			return fmt.Errorf("cannot fill %s: %w", c.input, err)
		}
		reader, err := to.client(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{to.topic: ends}), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
		if err != nil {
			return err
		}
		go func() { fail(c.read(ctx, reader)) }()
		workers := make([]*kgo.GroupTransactSession, c.workers)
		producers := make([]*kgo.Client, c.workers)
		for number := range workers {
			id := fmt.Sprintf("%s-%d-%d", to.topic, os.Getpid(), number)
			options := append([]kgo.Opt{kgo.TransactionalID(id), kgo.DefaultProduceTopic(to.topic), kgo.RecordPartitioner(kgo.ManualPartitioner()),
				kgo.ProducerBatchCompression(kgo.NoCompression())}, to.options...)
			if c.input == "" {
				producers[number], err = kgo.NewClient(options...)
			} else if workers[number], err = kgo.NewGroupTransactSession(append(options, kgo.ConsumerGroup(id), kgo.ConsumeTopics(c.input),
				kgo.FetchMaxPartitionBytes(64<<10))...); err == nil {
				producers[number] = workers[number].Client()
			}
			if err != nil {
				return err
			}
		}
		transact := func(number int) error { return c.transact(ctx, number, producers[number], workers[number]) }
		// The first transaction finds the coordinators, and joins the group.
		if _, err := c.phase(ctx, phase{}, transact); err != nil {
			return err
		}
		return measure(c.measured, func(limit phase) (figures, error) { return c.phase(ctx, limit, transact) })
	})
}

// phase runs at least one transaction in each worker, and ends when the reader has seen them all.
func (c *commits) phase(ctx context.Context, limit phase, transact func(int) error) (figures, error) {
	begin, took := time.Now(), make([][]time.Duration, c.workers)
	err := together(c.workers, func(number int) error {
		for len(took[number]) == 0 || time.Since(begin) < limit.duration {
			start := time.Now()
			if err := transact(number); err != nil {
				return err
			}
			took[number] = append(took[number], time.Since(start))
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	all := slices.Concat(took...)
	results := figures{"seconds": time.Since(begin).Seconds(), "commits": float64(len(all)),
		"bytes": float64(len(all) * recordsPerTransaction * smallValueBytes)}
	c.mutex.Lock()
	defer c.mutex.Unlock()
	for len(c.visible) < len(all) && ctx.Err() == nil {
		c.mutex.Unlock()
		time.Sleep(2 * time.Millisecond)
		c.mutex.Lock()
	}
	if len(c.visible) != len(all) || len(c.partial) > 0 {
		return nil, fmt.Errorf("the reader got %d transactions and parts of %d, and %d were committed", len(c.visible), len(c.partial), len(all))
	}
	addPercentiles(results, "commit", all)
	addPercentiles(results, "visible", c.visible)
	c.visible = nil
	return results, nil
}

func (c *commits) transact(ctx context.Context, number int, producer *kgo.Client, session *kgo.GroupTransactSession) error {
	if session != nil {
		if err := session.PollRecords(ctx, recordsPerTransaction).Err(); err != nil {
			return fmt.Errorf("cannot read %s: %w", c.input, err)
		}
	}
	value := make([]byte, smallValueBytes)
	binary.BigEndian.PutUint64(value, uint64(time.Since(c.began)))
	binary.BigEndian.PutUint64(value[8:], uint64(number))
	if err := producer.BeginTransaction(); err != nil {
		return fmt.Errorf("cannot begin a transaction: %w", err)
	}
	sent := kgo.AbortingFirstErrPromise(producer)
	for range recordsPerTransaction {
		producer.Produce(ctx, &kgo.Record{Value: value, Partition: int32(rand.IntN(c.partitions))}, sent.Promise())
	}
	if err := errors.Join(producer.Flush(ctx), sent.Err()); err != nil {
		return fmt.Errorf("cannot produce: %w", err)
	}
	if session == nil {
		return producer.EndTransaction(ctx, kgo.TryCommit)
	}
	isCommitted, err := session.End(ctx, kgo.TryCommit)
	if err == nil && !isCommitted {
		return errors.New("a transaction was aborted")
	}
	return err
}

// read returns on the first error.
func (c *commits) read(ctx context.Context, client *kgo.Client) error {
	for {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("cannot fetch: %w", err)
		}
		c.mutex.Lock()
		for record := range fetches.RecordsAll() {
			id := [16]byte(record.Value)
			if c.partial[id]++; c.partial[id] == recordsPerTransaction {
				delete(c.partial, id)
				c.visible = append(c.visible, time.Since(c.began)-time.Duration(binary.BigEndian.Uint64(record.Value)))
			}
		}
		c.mutex.Unlock()
	}
}

func (c *commits) fill(ctx context.Context, client *kgo.Client) error {
	if c.input == "" {
		return nil
	}
	ends, err := awaitEndOffsets(ctx, kadm.NewClient(client), c.input, 1)
	if err != nil {
		return err
	}
	sent := kgo.AbortingFirstErrPromise(client)
	for range inputRecords - ends[0].EpochOffset().Offset {
		client.Produce(ctx, &kgo.Record{Topic: c.input, Value: values[rand.IntN(len(values))][:8]}, sent.Promise())
	}
	return errors.Join(client.Flush(ctx), sent.Err())
}
