// Package driver has the arguments, input and output that the drivers share. See ../../README.md.
package driver

import (
	"bufio"
	"fmt"
	"log"
	"os"
	"strings"
)

const Header = "idempotency-key"

// Send returns the offset of each word that was acknowledged, by the word's index.
type Send func(words []string) map[int]int64

type Subscription struct {
	Group         string
	ReadCommitted bool
	Topics        []string
}

func Run(producer func(broker, topic string) Send, consume func(broker string, to Subscription)) {
	if os.Args[1] == "consume" {
		consume(os.Args[2], Subscription{os.Args[3], os.Args[4] == "read_committed", os.Args[5:]})
		return
	}
	send := producer(os.Args[2], os.Args[3])
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		offsets := send(words)
		for i := range words {
			if offset, ok := offsets[i]; ok {
				fmt.Print(offset, " ")
			} else {
				fmt.Print("failed ")
			}
		}
		fmt.Println()
	}
}

func Print(topic string, offset int64, key, value []byte) {
	fmt.Printf("%s,%d,%x,%x\n", topic, offset, key, value)
}

func Must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
