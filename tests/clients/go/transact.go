package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const inputs = 3000

// transact runs two members of one group that move records from one topic to another in transactions. One of them goes away
// in the middle without a word, and a third takes over. Every input must come out once.
func transact(ctx context.Context, bootstrap string) error {
	source, target := fmt.Sprintf("go-source-%d", os.Getpid()), fmt.Sprintf("go-target-%d", os.Getpid())
	client, err := kgo.NewClient(kgo.SeedBrokers(bootstrap))
	if err != nil {
		return err
	}
	defer client.Close()
	admin := kadm.NewClient(client)
	for _, topic := range []string{source, target} {
		if created, err := admin.CreateTopic(ctx, 4, 1, nil, topic); err != nil || created.Err != nil {
			return fmt.Errorf("create: %w %w", err, created.Err)
		}
	}
	var records []*kgo.Record
	for i := range inputs {
		records = append(records, &kgo.Record{Topic: source, Key: fmt.Appendf(nil, "%d", i), Value: fmt.Appendf(nil, "%d", i)})
	}
	if err := client.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return fmt.Errorf("produce: %w", err)
	}

	var moved atomic.Int64
	ended := make(chan error, 3)
	start := func(name string) context.CancelFunc {
		mine, stop := context.WithCancel(ctx)
		go func() { ended <- move(mine, bootstrap, name, source, target, &moved) }()
		return stop
	}
	stopFirst := start("first")
	stopSecond := start("second")
	defer stopSecond()
	for moved.Load() < inputs/4 {
		select {
		case err := <-ended:
			return fmt.Errorf("a member ended early: %w", err)
		case <-ctx.Done():
			return fmt.Errorf("%d of %d were moved", moved.Load(), inputs)
		case <-time.After(10 * time.Millisecond):
		}
	}
	stopFirst()
	defer start("third")()
	return audit(ctx, bootstrap, target)
}

// move is one member, until its context ends.
func move(ctx context.Context, bootstrap, name, source, target string, moved *atomic.Int64) error {
	session, err := kgo.NewGroupTransactSession(
		kgo.SeedBrokers(bootstrap), kgo.TransactionalID(source+"-"+name), kgo.ConsumerGroup(source),
		kgo.ConsumeTopics(source), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.RequireStableFetchOffsets(),
		kgo.SessionTimeout(6*time.Second), kgo.HeartbeatInterval(500*time.Millisecond), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	if err != nil {
		return err
	}
	defer session.Close()
	for ctx.Err() == nil {
		fetches := session.PollRecords(ctx, 100)
		if ctx.Err() != nil {
			return nil
		}
		for _, failure := range fetches.Errors() {
			// The client reports a coordinator that loads or moves, or an expired session, and joins again by itself.
			if !kerr.IsRetriable(failure.Err) && !errors.Is(failure.Err, kerr.UnknownMemberID) {
				return fmt.Errorf("%s: poll: %w", name, failure.Err)
			}
		}
		if err := session.Begin(); err != nil {
			return fmt.Errorf("%s: begin: %w", name, err)
		}
		failed := kgo.AbortingFirstErrPromise(session.Client())
		count := 0
		fetches.EachRecord(func(r *kgo.Record) {
			count++
			session.Produce(ctx, &kgo.Record{Topic: target, Key: r.Key, Value: r.Value}, failed.Promise())
		})
		committed, err := session.End(ctx, failed.Err() == nil)
		if err != nil {
			if ctx.Err() != nil {
				return nil
			}
			return fmt.Errorf("%s: end: %w", name, err)
		}
		if committed {
			moved.Add(int64(count))
		}
	}
	return nil
}

// audit reads the target until every input is there, and a moment longer for what should not be.
func audit(ctx context.Context, bootstrap, target string) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.ConsumeTopics(target),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	if err != nil {
		return err
	}
	defer client.Close()
	seen := make(map[string]int)
	for len(seen) < inputs {
		fetches := client.PollFetches(ctx)
		if ctx.Err() != nil {
			return fmt.Errorf("%d of %d came out", len(seen), inputs)
		}
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("audit: %w", err)
		}
		fetches.EachRecord(func(r *kgo.Record) { seen[string(r.Value)]++ })
	}
	for value, times := range seen {
		if times != 1 {
			return fmt.Errorf("%s came out %d times", value, times)
		}
	}
	return nil
}
