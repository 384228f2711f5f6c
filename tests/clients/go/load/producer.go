package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// producer is one client: idempotent with acks=all, which are franz-go's defaults.
type producer struct {
	client *kgo.Client
	load   *load
	last   recordID
	fail   context.CancelCauseFunc

	commits []time.Duration
	mutex   sync.Mutex // guards acks, which the client's goroutines append to
	acks    []time.Duration
}

func newProducer(to target, l *load, number int, fail context.CancelCauseFunc) (*producer, error) {
	options := []kgo.Opt{kgo.DefaultProduceTopic(to.topic), kgo.ProducerLinger(5 * time.Millisecond),
		kgo.ProducerBatchCompression(l.codec), kgo.RecordPartitioner(kgo.ManualPartitioner())}
	if l.commitEvery > 0 {
		options = append(options, kgo.TransactionalID(fmt.Sprintf("%s-%d-%d", to.topic, os.Getpid(), number)))
	}
	client, err := to.client(options...)
	return &producer{client: client, load: l, last: recordID{producer: number}, fail: fail}, err
}

// touch writes to every partition, so that each has this producer's state before anything is measured.
func (p *producer) touch(ctx context.Context) error {
	return p.flushed(ctx, func() {
		for partition := range p.load.partitions {
			p.send(ctx, uint64(partition), time.Now())
		}
	})
}

// produce sends this producer's share of a phase, and returns when all of it is acknowledged. It forgets earlier latencies.
func (p *producer) produce(ctx context.Context, begin time.Time, limit phase) error {
	p.acks, p.commits = p.acks[:0], p.commits[:0]
	end, sent := begin.Add(limit.duration), int64(0)
	// next gives the time at which the next record is due, and whether there is one.
	next := func() (time.Time, bool) {
		due := time.Now()
		if p.load.rate > 0 {
			// The schedule does not wait for the broker: a stall counts for every record that it delays.
			turn := sent*producerCount + int64(p.last.producer)
			due = begin.Add(time.Duration(turn) * time.Second / time.Duration(p.load.rate))
		}
		isFull := limit.bytes > 0 && sent*producerCount*valueBytes >= limit.bytes
		return due, due.Before(end) && !isFull && ctx.Err() == nil
	}
	for _, more := next(); more; _, more = next() {
		err := p.flushed(ctx, func() {
			commitAt := time.Now().Add(p.load.commitEvery)
			for due, more := next(); more; due, more = next() {
				time.Sleep(time.Until(due))
				p.send(ctx, rand.Uint64(), due)
				sent++
				if p.load.commitEvery > 0 && time.Now().After(commitAt) {
					return
				}
			}
		})
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// flushed runs send and waits for the acknowledgements, within one transaction if the load has transactions.
func (p *producer) flushed(ctx context.Context, send func()) error {
	if p.load.commitEvery == 0 {
		send()
		return p.client.Flush(ctx)
	}
	if err := p.client.BeginTransaction(); err != nil {
		return fmt.Errorf("cannot begin a transaction: %w", err)
	}
	send()
	if err := p.client.Flush(ctx); err != nil {
		return err
	}
	begin := time.Now()
	if err := p.client.EndTransaction(ctx, kgo.TryCommit); err != nil {
		return fmt.Errorf("cannot commit: %w", err)
	}
	p.commits = append(p.commits, time.Since(begin))
	return nil
}

func (p *producer) send(ctx context.Context, random uint64, due time.Time) {
	p.last.number++
	key := p.last.key(random)
	record := &kgo.Record{Key: key, Value: p.last.value(), Partition: partitionOf(key, p.load.partitions)}
	p.client.Produce(ctx, record, func(record *kgo.Record, err error) {
		took := time.Since(due)
		if err != nil {
			p.fail(fmt.Errorf("cannot produce to partition %d: %w", record.Partition, err))
			return
		}
		p.mutex.Lock()
		defer p.mutex.Unlock()
		p.acks = append(p.acks, took)
	})
}
