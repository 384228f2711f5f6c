// The load program of scripts/bench's workload measures, on franz-go. It treats every broker alike.
//
//	semel-load-go create   [FLAGS] BOOTSTRAP TOPIC   creates the topic and waits until every partition takes writes
//	semel-load-go run      [FLAGS] BOOTSTRAP TOPIC   one round: producers, and a consumer that checks what they wrote
//	semel-load-go prebuilt [FLAGS] BOOTSTRAP TOPIC   one round of a batch that is encoded once
//	semel-load-go commits  [FLAGS] BOOTSTRAP TOPIC   one round of small transactions
//	semel-load-go delete   [FLAGS] BOOTSTRAP TOPIC
//
// A round prints a line of JSON when its lead-in is over and one with the results, so that the caller can read the brokers'
// CPU time at both moments.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const usage = "usage: semel-load-go create|run|prebuilt|commits|delete [FLAGS] BOOTSTRAP TOPIC"

// target is a topic and the way to its brokers.
type target struct {
	topic   string
	options []kgo.Opt
}

func (t target) client(options ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(options, t.options...)...)
}

func main() {
	if err := execute(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "semel-load-go:", err)
		os.Exit(1)
	}
}

func execute(arguments []string) error {
	if len(arguments) == 0 {
		return errors.New(usage)
	}
	flags := flag.NewFlagSet(arguments[0], flag.ExitOnError)
	ca := flags.String("ca", "", "use TLS, and trust the CAs in this PEM `file`")
	timeout := flags.Duration("timeout", 3*time.Minute, "how long everything may take")
	var command func(context.Context, target) error
	switch arguments[0] {
	case "create":
		command = topicFlags(flags).create
	case "run":
		command = loadFlags(flags).run
	case "prebuilt":
		command = prebuiltFlags(flags).run
	case "commits":
		command = commitsFlags(flags).run
	case "delete":
		command = deleteTopic
	default:
		return errors.New(usage)
	}
	if err := flags.Parse(arguments[1:]); err != nil {
		return err
	}
	if flags.NArg() != 2 {
		return errors.New(usage)
	}
	to := target{topic: flags.Arg(1), options: []kgo.Opt{kgo.SeedBrokers(strings.Split(flags.Arg(0), ",")...)}}
	if *ca != "" {
		pem, err := os.ReadFile(*ca)
		if err != nil {
			return fmt.Errorf("-ca: %w", err)
		}
		roots := x509.NewCertPool()
		if !roots.AppendCertsFromPEM(pem) {
			return fmt.Errorf("-ca: %s holds no PEM certificate", *ca)
		}
		to.options = append(to.options, kgo.DialTLSConfig(&tls.Config{RootCAs: roots}))
	}
	ctx, cancel := context.WithTimeout(context.Background(), *timeout)
	defer cancel()
	return command(ctx, to)
}
