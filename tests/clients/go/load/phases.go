package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"os"
	"slices"
	"sync"
	"time"
)

// phase is a stretch of load. It ends at the first of its limits.
type phase struct {
	duration time.Duration
	bytes    int64 // 0 is no limit
}

// figures are a phase's results, by name.
type figures map[string]float64

// The lead-in is this fraction of the measured phase.
const leadInDivisor = 8

// measure runs a lead-in and the measured phase, and prints a line of JSON after each.
func measure(measured phase, run func(phase) (figures, error)) error {
	out := json.NewEncoder(os.Stdout)
	for _, limit := range []phase{{measured.duration / leadInDivisor, (measured.bytes + leadInDivisor - 1) / leadInDivisor}, measured} {
		results, err := run(limit)
		if err != nil {
			return err
		}
		if err := out.Encode(results); err != nil {
			return err
		}
	}
	return nil
}

// failFast runs a round that any of its goroutines can end. It closes no client: the process ends with the round, and a failed
// one must not wait for a broker.
func failFast(ctx context.Context, round func(context.Context, context.CancelCauseFunc) error) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	err := round(ctx, fail)
	// What stopped the round says more than the cancellation that the others saw.
	if cause := context.Cause(ctx); cause != nil && !errors.Is(err, cause) {
		return errors.Join(cause, err)
	}
	return err
}

// together runs work so many times at once, and returns the first error.
func together(count int, work func(number int) error) error {
	var group sync.WaitGroup
	errs := make([]error, count)
	for number := range count {
		group.Go(func() { errs[number] = work(number) })
	}
	group.Wait()
	return cmp.Or(errs...)
}

func addPercentiles(results figures, name string, latencies []time.Duration) {
	if len(latencies) == 0 {
		return
	}
	slices.Sort(latencies)
	for label, perMille := range map[string]int{"min": 0, "p50": 500, "p99": 990, "p999": 999} {
		results[name+"_"+label+"_ms"] = milliseconds(latencies[len(latencies)*perMille/1000])
	}
}

func milliseconds(duration time.Duration) float64 {
	return duration.Seconds() * 1000
}
