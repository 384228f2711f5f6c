// Copies `in` to `out` exactly once. Any error ends it, and so does a rebalance.
package main

import (
	"context"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"
)

// copier shares one transactional producer among the goroutines of its partitions.
type copier struct {
	sync.Mutex
	producer sarama.SyncProducer
}

func (*copier) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*copier) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (c *copier) ConsumeClaim(_ sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for first := range claim.Messages() {
		batch := []*sarama.ConsumerMessage{first}
		for range len(claim.Messages()) {
			batch = append(batch, <-claim.Messages())
		}
		c.copy(batch)
	}
	return nil
}

func (c *copier) copy(batch []*sarama.ConsumerMessage) {
	var copies []*sarama.ProducerMessage
	for _, record := range batch {
		copies = append(copies, &sarama.ProducerMessage{Topic: "out", Partition: record.Partition, Value: sarama.ByteEncoder(record.Value)})
	}
	c.Lock()
	defer c.Unlock()
	check(c.producer.BeginTxn())
	check(c.producer.SendMessages(copies))
	check(c.producer.AddMessageToTxn(batch[len(batch)-1], "copy", nil))
	// Keeps the transaction open for long enough to be killed in.
	time.Sleep(100 * time.Millisecond)
	check(c.producer.CommitTxn())
}

func main() {
	sarama.Logger = log.Default()
	brokers := strings.Split(os.Args[1], ",")
	config := sarama.NewConfig()
	config.Version = sarama.MaxVersion
	config.Net.MaxOpenRequests = 1
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Producer.Transaction.ID = "copy"
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	config.Consumer.Offsets.AutoCommit.Enable = false
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Group.Session.Timeout = 6 * time.Second
	config.Consumer.Group.Heartbeat.Interval = time.Second

	// The producer comes first: its start ends the transaction that its predecessor left open.
	producer, err := sarama.NewSyncProducer(brokers, config)
	check(err)
	group, err := sarama.NewConsumerGroup(brokers, "copy", config)
	check(err)
	check(group.Consume(context.Background(), []string{"in"}, &copier{producer: producer}))
	log.Fatal("the session has ended")
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
