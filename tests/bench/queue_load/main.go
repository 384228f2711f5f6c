// The load program of scripts/bench for work queues, on Semel and on NATS JetStream. It prints a line of JSON.
//
//	semel-load-queue [FLAGS] semel|jetstream COMMAND
//
//	create    creates the queue: on Semel over the topic of its name, on JetStream as a stream with one consumer
//	fill      adds the jobs with the numbers from -first on
//	work      receives and acknowledges jobs, and waits for each batch's confirmation
//	describe  waits until the queue is served, and prints its counts
//
// On Semel only:
//
//	delay     receives jobs, and releases them for a day
//	probe     tries until it has received a job, and prints the time of that
//	check     counts the jobs from -first on that are not delayed with their records intact
package main

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"flag"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const jobBytes, jobsPerWrite, callTimeout = 1024, 500, time.Minute

var (
	servers   = flag.String("servers", "", "addresses, separated by commas; the workers take them in turn")
	name      = flag.String("queue", "", "the queue's name")
	jobCount  = flag.Int("jobs", 0, "the number of jobs")
	first     = flag.Int("first", 0, "the number of the first job")
	workers   = flag.Int("workers", 1, "workers, each with a connection of its own")
	batch     = flag.Int("batch", 1, "jobs in a call")
	timeLimit = flag.Duration("limit", time.Hour, "work stops after this time, even if jobs remain")
	outputs   = flag.String("outputs", "", "Semel: the topic that gets a copy of each job")
	retention = flag.String("retention", "limits", "JetStream: limits or workqueue")
)

type figures map[string]any

// A connection to one server.
type connection interface {
	create()
	describe() figures
	publish(values [][]byte)
	// finish receives from 1 to count jobs, and returns their values when the server has confirmed their acknowledgements.
	finish(count int) [][]byte
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// patiently repeats a call while servers start or elect a leader.
func patiently[T any](call func() (T, error)) T {
	for deadline := time.Now().Add(2 * callTimeout); ; time.Sleep(20 * time.Millisecond) {
		if value, err := call(); err == nil || time.Now().After(deadline) {
			return must(value, err)
		}
	}
}

// valueOf returns a job's number, followed by random bytes that depend on it.
func valueOf(number int) []byte {
	value, random := binary.BigEndian.AppendUint64(make([]byte, 0, jobBytes), uint64(number)), rand.NewPCG(uint64(number), 0)
	for len(value) < jobBytes {
		value = binary.BigEndian.AppendUint64(value, random.Uint64())
	}
	return value
}

func numberOf(value []byte) int {
	if len(value) != jobBytes {
		log.Fatalf("a job has %d bytes", len(value))
	}
	return int(binary.BigEndian.Uint64(value))
}

func isIntact(value []byte) bool {
	return len(value) == jobBytes && bytes.Equal(value, valueOf(numberOf(value)))
}

func fill(server connection) {
	for next, end := *first, *first+*jobCount; next < end; {
		var values [][]byte
		for ; next < end && len(values) < jobsPerWrite; next++ {
			values = append(values, valueOf(next))
		}
		server.publish(values)
	}
}

// work shares the jobs among the workers, so that none waits for a batch that the backlog cannot fill.
func work(connect func(worker int) func(count int) [][]byte) figures {
	var handlers []func(int) [][]byte
	for worker := range *workers {
		handlers = append(handlers, connect(worker))
	}
	var claimed atomic.Int64
	var all sync.WaitGroup
	numbers, begin := make([][]int, *workers), time.Now()
	for worker, handle := range handlers {
		all.Go(func() {
			for time.Since(begin) < *timeLimit {
				count := min(*batch, *jobCount+*batch-int(claimed.Add(int64(*batch))))
				if count <= 0 {
					return
				}
				for count > 0 {
					for _, value := range handle(count) {
						numbers[worker] = append(numbers[worker], numberOf(value))
						count--
					}
				}
			}
		})
	}
	all.Wait()
	seconds, done := time.Since(begin).Seconds(), slices.Concat(numbers...)
	slices.Sort(done)
	if repeated := len(done) - len(slices.Compact(done)); repeated > 0 {
		log.Fatalf("%d jobs were delivered again", repeated)
	}
	return figures{"jobs": len(done), "seconds": seconds}
}

func main() {
	flag.Parse()
	if flag.NArg() != 2 || *servers == "" || *name == "" || *workers < 1 || *batch < 1 {
		log.Fatal("usage: semel-load-queue -servers ADDRESSES -queue NAME [FLAGS] semel|jetstream COMMAND")
	}
	system, command, addresses := flag.Arg(0), flag.Arg(1), strings.Split(*servers, ",")
	if system != "semel" && (system != "jetstream" || slices.Contains([]string{"delay", "probe", "check"}, command)) {
		log.Fatalf("%s has no command %s", system, command)
	}
	connect := func(worker int) connection {
		if system == "semel" {
			return connectSemel(addresses[worker%len(addresses)])
		}
		return connectJetStream(addresses[worker%len(addresses)])
	}
	// Connecting is not part of the measured time.
	ready := func(worker int) connection {
		server := connect(worker)
		server.describe()
		return server
	}
	result := figures{}
	switch command {
	case "create":
		connect(0).create()
	case "describe":
		result = connect(0).describe()
	case "fill":
		fill(connect(0))
	case "work":
		result = work(func(worker int) func(int) [][]byte { return ready(worker).finish })
	case "delay":
		result = work(func(worker int) func(int) [][]byte { return ready(worker).(*semel).delay })
	case "probe":
		result = connect(0).(*semel).probe()
	case "check":
		result = connect(0).(*semel).check()
	default:
		log.Fatalf("%s has no command %s", system, command)
	}
	must(0, json.NewEncoder(os.Stdout).Encode(result))
}
