// Semel over gRPC from Go: write exactly once, read back, a transaction, and a reader without a group.
// ../../README.md says how the stubs are made.
//
//	go run . 127.0.0.1:9190 TOPIC
//
// One node leads everything here. In a cluster AdminService.DescribeTopics tells which broker leads a partition: ask that one.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"

	semel "semel/examples/semel/v1"
)

// Whatever passes by itself is UNAVAILABLE. Writes below are numbered, so trying again never doubles them.
const retry = `{"methodConfig": [{"name": [{}], "retryPolicy": {"maxAttempts": 5, "initialBackoff": "0.1s",
	"maxBackoff": "2s", "backoffMultiplier": 2, "retryableStatusCodes": ["UNAVAILABLE"]}}]}`

func connect(address string) (*grpc.ClientConn, error) {
	return grpc.NewClient(address,
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultServiceConfig(retry),
		// Without keepalive, a stream waits forever for a broker that has stopped responding.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 10 * time.Second}),
		// Records arrive decompressed, and can exceed the default of 4 MiB.
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(128<<20)))
}

// producer numbers its records: a broker knows the ones it has, and tells where they are. It writes to one partition; each
// has numbers of its own.
type producer struct {
	log             semel.LogServiceClient
	id              int64
	epoch, sequence int32
	transactionalID string
}

// send answers the offset of the first of these records.
func (p *producer) send(ctx context.Context, topic string, values ...string) (int64, error) {
	records := &semel.Records{}
	for _, value := range values {
		records.Records = append(records.Records, &semel.Record{Value: []byte(value)})
	}
	answer, err := p.log.Produce(ctx, &semel.ProduceRequest{
		Topic:           topic,
		Payload:         &semel.ProduceRequest_Records{Records: records},
		Idempotence:     &semel.Idempotence{ProducerId: p.id, ProducerEpoch: p.epoch, BaseSequence: p.sequence},
		TransactionalId: p.transactionalID,
	})
	if err != nil {
		return 0, err
	}
	p.sequence += int32(len(values))
	return answer.BaseOffset, nil
}

// read hands over committed records from an offset on, until `each` has enough. Whoever keeps the next offset needs no group.
func read(ctx context.Context, client semel.LogServiceClient, topic string, offset int64, each func(value string) bool) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	stream, err := client.Fetch(ctx, &semel.FetchRequest{
		Topic: topic, Offset: offset, Isolation: semel.Isolation_ISOLATION_READ_COMMITTED,
	})
	if err != nil {
		return err
	}
	for {
		answer, err := stream.Recv()
		if err != nil {
			return err
		}
		for _, record := range answer.GetRecords().GetRecords() {
			if !each(string(record.Value)) {
				return nil
			}
		}
	}
}

// transact writes one transaction that is taken back, and one that counts.
func transact(ctx context.Context, conn *grpc.ClientConn, id, topic string) error {
	found, err := semel.NewClusterServiceClient(conn).FindCoordinator(ctx, &semel.FindCoordinatorRequest{
		Type: semel.CoordinatorType_COORDINATOR_TYPE_TRANSACTION, Key: id,
	})
	if err != nil {
		return err
	}
	coordinator, err := connect(found.GrpcAddresses[0])
	if err != nil {
		return err
	}
	defer coordinator.Close()
	transactions := semel.NewTransactionServiceClient(coordinator)
	// Fences whoever had this id before, and ends what that one left open.
	start, err := transactions.Init(ctx, &semel.InitRequest{TransactionalId: id})
	if err != nil {
		return err
	}
	identity := start.Producer
	for _, one := range []struct {
		value  string
		commit bool
	}{{"mistake", false}, {"refunded", true}} {
		writer := producer{log: semel.NewLogServiceClient(conn), id: identity.ProducerId, epoch: identity.ProducerEpoch, transactionalID: id}
		if _, err := writer.send(ctx, topic, one.value); err != nil {
			return err
		}
		end, err := transactions.End(ctx, &semel.EndRequest{TransactionalId: id, Producer: identity, Commit: one.commit})
		if err != nil {
			return err
		}
		identity = end.Producer // the next transaction's
	}
	return nil
}

func run(address, topic string) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	conn, err := connect(address)
	if err != nil {
		return err
	}
	defer conn.Close()
	client := semel.NewLogServiceClient(conn)
	created := &semel.CreateTopicsRequest{Topics: []*semel.NewTopic{{Name: topic, Partitions: 1}}}
	if _, err := semel.NewAdminServiceClient(conn).CreateTopics(ctx, created); err != nil {
		return err
	}

	identity, err := client.InitProducer(ctx, &semel.InitProducerRequest{})
	if err != nil {
		return err
	}
	writer := producer{log: client, id: identity.ProducerId, epoch: identity.ProducerEpoch}
	first, err := writer.send(ctx, topic, "paid", "shipped")
	if err != nil {
		return err
	}
	writer.sequence = 0 // as if the answer had been lost
	again, err := writer.send(ctx, topic, "paid", "shipped")
	if err != nil {
		return err
	}
	fmt.Printf("written at %d, and at %d when sent again\n", first, again)
	var values []any
	err = read(ctx, client, topic, first, func(value string) bool {
		values = append(values, value)
		return len(values) < 2
	})
	if err != nil {
		return err
	}
	fmt.Println(append([]any{"read back:"}, values...)...)

	if err := transact(ctx, conn, topic+"-writer", topic); err != nil {
		return err
	}
	err = read(ctx, client, topic, 0, func(value string) bool {
		fmt.Println("counts:", value)
		return value != "refunded"
	})
	if err != nil {
		return err
	}

	err = read(ctx, client, "no-"+topic, 0, func(string) bool { return false })
	for _, detail := range status.Convert(err).Details() {
		if refused, ok := detail.(*semel.Error); ok {
			fmt.Println("refused:", refused.Name)
		}
	}
	return nil
}

func main() {
	if err := run(os.Args[1], os.Args[2]); err != nil {
		log.Fatal(err)
	}
}
