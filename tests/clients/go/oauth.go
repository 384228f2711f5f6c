package main

import (
	"context"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
)

// logIn produces to the topic `logins` for eight seconds, with the token in the variable TOKEN and an extension.
func logIn(ctx context.Context, bootstrap string) error {
	login := oauth.Auth{Token: os.Getenv("TOKEN"), Extensions: map[string]string{"trace": "test"}}
	client, err := kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.SASL(login.AsMechanism()),
		kgo.DefaultProduceTopic("logins"), kgo.AllowAutoTopicCreation())
	if err != nil {
		return err
	}
	defer client.Close()
	for range 40 {
		if err := client.ProduceSync(ctx, kgo.StringRecord("franz-go")).FirstErr(); err != nil {
			return err
		}
		time.Sleep(200 * time.Millisecond)
	}
	return nil
}
