// Writes exactly one record to `receipts` for each record of `payments`. ../../README.md says how to run it.
// The session's End aborts the transaction if the group has rebalanced, and rewinds the consumer after any abort.
package main

import (
	"cmp"
	"context"
	"log"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	ctx := context.Background()
	session, err := kgo.NewGroupTransactSession(
		kgo.SeedBrokers("127.0.0.1:9092"), kgo.TransactionalID("receipts-1"), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumerGroup("receipts"), kgo.InstanceID("receipts-1"), kgo.ConsumeTopics("payments"))
	check(err)
	_, _, err = session.Client().ProducerID(ctx) // fences its predecessor now, not at the first write
	check(err)
	for {
		payments := session.PollFetches(ctx)
		if err := payments.Err(); !kerr.IsRetriable(err) { // while a coordinator loads or moves, the client joins again by itself
			check(err)
		}
		check(session.Begin())
		var receipts []*kgo.Record
		for _, payment := range payments.Records() {
			text := "received " + string(payment.Value)
			receipts = append(receipts, &kgo.Record{Topic: "receipts", Key: payment.Key, Value: []byte(text)})
		}
		failed := session.ProduceSync(ctx, receipts...).FirstErr()
		_, err := session.End(ctx, failed == nil) // commits the receipts with the positions, or aborts
		check(cmp.Or(failed, err))
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
