// The client matrix's driver for kafka-go.
package main

import (
	"context"
	"log"

	"github.com/segmentio/kafka-go"

	"semel/tests/clients/matrix/driver"
)

func main() { driver.Run(producer, consume) }

func producer(broker, topic string) driver.Send {
	var offsets map[int]int64
	// By default it asks for no acknowledgement, and has no offsets to report.
	writer := kafka.Writer{Addr: kafka.TCP(broker), Topic: topic, RequiredAcks: kafka.RequireAll}
	writer.Completion = func(messages []kafka.Message, _ error) {
		for _, message := range messages {
			offsets[len(offsets)] = message.Offset
		}
	}
	return func(words []string) map[int]int64 {
		offsets = map[int]int64{}
		var messages []kafka.Message
		for _, word := range words {
			data := []byte(word)
			messages = append(messages, kafka.Message{Key: data, Value: data, Headers: []kafka.Header{{Key: driver.Header, Value: data}}})
		}
		if err := writer.WriteMessages(context.Background(), messages...); err != nil {
			log.Print(err)
			return nil
		}
		return offsets
	}
}

func consume(broker string, to driver.Subscription) {
	config := kafka.ReaderConfig{Brokers: []string{broker}, GroupID: to.Group, GroupTopics: to.Topics, ErrorLogger: log.Default()}
	if to.ReadCommitted {
		config.IsolationLevel = kafka.ReadCommitted
	}
	reader := kafka.NewReader(config)
	for {
		message, err := reader.FetchMessage(context.Background())
		if err == nil {
			driver.Print(message.Topic, message.Offset, message.Key, message.Value)
			err = reader.CommitMessages(context.Background(), message)
		}
		if err != nil {
			log.Print(err)
		}
	}
}
