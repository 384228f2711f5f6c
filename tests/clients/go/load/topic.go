package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// topicSpec is a topic to create.
type topicSpec struct {
	partitions, replicas int
	configs              map[string]*string
}

func topicFlags(flags *flag.FlagSet) *topicSpec {
	spec := &topicSpec{configs: map[string]*string{}}
	flags.IntVar(&spec.partitions, "partitions", 1, "the number of partitions")
	flags.IntVar(&spec.replicas, "replicas", 1, "the replication factor")
	flags.Func("config", "a topic setting, `NAME=VALUE`; may be repeated", func(text string) error {
		name, value, found := strings.Cut(text, "=")
		if !found {
			return errors.New("expected NAME=VALUE")
		}
		spec.configs[name] = &value
		return nil
	})
	return spec
}

func (s *topicSpec) create(ctx context.Context, to target) error {
	if s.partitions < 1 || s.partitions > math.MaxInt32 || s.replicas < 1 || s.replicas > math.MaxInt16 {
		return errors.New("-partitions and -replicas must be positive, and within the protocol's range")
	}
	// Brokers open thousands of logs slowly, and until then call their partitions unknown.
	client, err := to.client(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.UnknownTopicRetries(-1),
		kgo.MetadataMinAge(250*time.Millisecond), kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		return err
	}
	defer client.Close()
	admin := kadm.NewClient(client)
	admin.SetTimeoutMillis(120_000)
	if created, err := admin.CreateTopic(ctx, int32(s.partitions), int16(s.replicas), s.configs, to.topic); err != nil {
		return fmt.Errorf("cannot create %s: %w %s", to.topic, err, created.ErrMessage)
	}
	if _, err := awaitEndOffsets(ctx, admin, to.topic, s.partitions); err != nil {
		return err
	}
	records := make([]*kgo.Record, s.partitions)
	for partition := range records {
		records[partition] = &kgo.Record{Topic: to.topic, Partition: int32(partition)}
	}
	if err := client.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return fmt.Errorf("cannot write to every partition of %s: %w", to.topic, err)
	}
	return nil
}

// awaitEndOffsets returns each partition's end offset, once all have a leader that answers.
func awaitEndOffsets(ctx context.Context, admin *kadm.Client, topic string, partitions int) (map[int32]kgo.Offset, error) {
	for {
		listed, err := admin.ListEndOffsets(ctx, topic)
		if err == nil {
			err = listed.Error()
		}
		if err == nil && len(listed[topic]) != partitions {
			err = fmt.Errorf("it has %d partitions, not %d", len(listed[topic]), partitions)
		}
		if err == nil {
			offsets := make(map[int32]kgo.Offset, partitions)
			for partition, end := range listed[topic] {
				offsets[partition] = kgo.NewOffset().At(end.Offset)
			}
			return offsets, nil
		}
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("cannot list the end offsets of %s: %w", topic, err)
		case <-time.After(250 * time.Millisecond):
		}
	}
}

func deleteTopic(ctx context.Context, to target) error {
	client, err := to.client()
	if err != nil {
		return err
	}
	defer client.Close()
	admin := kadm.NewClient(client)
	admin.SetTimeoutMillis(120_000)
	if _, err := admin.DeleteTopic(ctx, to.topic); err != nil {
		return fmt.Errorf("cannot delete %s: %w", to.topic, err)
	}
	return nil
}
