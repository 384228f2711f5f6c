// The client matrix's driver for sarama.
package main

import (
	"context"
	"log"

	"github.com/IBM/sarama"

	"semel/tests/clients/matrix/driver"
)

func main() {
	sarama.Logger = log.Default()
	driver.Run(producer, consume)
}

func producer(broker, topic string) driver.Send {
	client := driver.Must(sarama.NewSyncProducer([]string{broker}, nil))
	return func(words []string) map[int]int64 {
		var messages []*sarama.ProducerMessage
		for _, word := range words {
			data := sarama.ByteEncoder(word)
			headers := []sarama.RecordHeader{{Key: []byte(driver.Header), Value: data}}
			messages = append(messages, &sarama.ProducerMessage{Topic: topic, Key: data, Value: data, Headers: headers})
		}
		if err := client.SendMessages(messages); err != nil {
			log.Print(err)
			return nil
		}
		offsets := map[int]int64{}
		for i, message := range messages {
			offsets[i] = message.Offset
		}
		return offsets
	}
}

func consume(broker string, to driver.Subscription) {
	config := sarama.NewConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	if to.ReadCommitted {
		config.Consumer.IsolationLevel = sarama.ReadCommitted
	}
	group := driver.Must(sarama.NewConsumerGroup([]string{broker}, to.Group, config))
	for {
		log.Print(group.Consume(context.Background(), to.Topics, printer{}))
	}
}

type printer struct{}

func (printer) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (printer) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (printer) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		driver.Print(message.Topic, message.Offset, message.Key, message.Value)
		session.MarkMessage(message, "")
	}
	return nil
}
