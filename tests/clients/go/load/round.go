package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// load describes a round.
type load struct {
	partitions  int
	rate        int
	measured    phase
	codec       kgo.CompressionCodec
	commitEvery time.Duration
}

func loadFlags(flags *flag.FlagSet) *load {
	l := &load{codec: kgo.NoCompression()}
	flags.IntVar(&l.partitions, "partitions", 1, "the number of partitions that the topic has")
	flags.IntVar(&l.rate, "rate", 0, "records per second of all producers together; 0 is no limit")
	flags.DurationVar(&l.measured.duration, "duration", 4*time.Second, "how long to measure")
	flags.Int64Var(&l.measured.bytes, "bytes", 0, "stop earlier, after this many bytes of values; 0 is no limit")
	flags.DurationVar(&l.commitEvery, "commit-every", 0, "produce in transactions of this length; 0 is none")
	flags.Func("compression", "none or zstd", func(name string) error {
		codec, ok := map[string]kgo.CompressionCodec{"none": kgo.NoCompression(), "zstd": kgo.ZstdCompression()}[name]
		if !ok {
			return errors.New("expected none or zstd")
		}
		l.codec = codec
		return nil
	})
	return l
}

func (l *load) run(ctx context.Context, to target) error {
	if l.partitions < 1 || l.measured.duration <= 0 {
		return errors.New("-partitions and -duration must be positive")
	}
	if l.rate < 0 || l.measured.bytes < 0 || l.commitEvery < 0 {
		return errors.New("-rate, -bytes and -commit-every must not be negative")
	}
	return failFast(ctx, func(ctx context.Context, fail context.CancelCauseFunc) error { return l.round(ctx, to, fail) })
}

func (l *load) round(ctx context.Context, to target, fail context.CancelCauseFunc) error {
	reader, err := newConsumer(ctx, to, l)
	if err != nil {
		return err
	}
	go func() { fail(reader.consume(ctx)) }()
	var producers producerSet
	for number := range producers {
		if producers[number], err = newProducer(to, l, number, fail); err != nil {
			return err
		}
	}

	// The consumer catches up before each phase, so that the measured CPU time is that of the measured records.
	if err := producers.each(func(p *producer) error { return p.touch(ctx) }); err != nil {
		return fmt.Errorf("first writes: %w", err)
	}
	if err := reader.await(ctx, producers.sent()); err != nil {
		return fmt.Errorf("first writes: %w", err)
	}
	return measure(l.measured, func(limit phase) (figures, error) { return producers.produce(ctx, limit, reader) })
}

type producerSet [producerCount]*producer

// produce runs a phase until the consumer has all its records, and returns its figures.
func (s *producerSet) produce(ctx context.Context, limit phase, reader *consumer) (figures, error) {
	begin := time.Now()
	if err := s.each(func(p *producer) error { return p.produce(ctx, begin, limit) }); err != nil {
		return nil, err
	}
	acknowledged := time.Now()
	if err := reader.await(ctx, s.sent()); err != nil {
		return nil, err
	}
	results := figures{
		"seconds":         acknowledged.Sub(begin).Seconds(),
		"consumer_lag_ms": milliseconds(time.Since(acknowledged)),
	}
	var acks, commits []time.Duration
	for _, p := range s {
		acks, commits = append(acks, p.acks...), append(commits, p.commits...)
	}
	results["records"], results["bytes"] = float64(len(acks)), float64(len(acks)*valueBytes)
	addPercentiles(results, "ack", acks)
	addPercentiles(results, "commit", commits)
	return results, nil
}

// each runs work for all producers at once, and returns the first error.
func (s *producerSet) each(work func(*producer) error) error {
	return together(len(s), func(number int) error { return work(s[number]) })
}

func (s *producerSet) sent() (count uint64) {
	for _, p := range s {
		count += p.last.number
	}
	return count
}
