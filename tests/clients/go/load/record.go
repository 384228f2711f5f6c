package main

import (
	"encoding/binary"
	"math/rand/v2"
)

const (
	producerCount = 4
	valueBytes    = 1024
	// A key is 8 random bytes, the producer's number, and the record's number within that producer.
	keyBytes = 8 + 1 + 8
)

// values are shared by all records, so that making a record costs little. There are more than fit into a batch, and half of
// each is random, so that they compress about as JSON does.
var values = func() (all [4096][valueBytes]byte) {
	random := rand.New(rand.NewPCG(1, 2))
	for i := range all {
		for at := range all[i] {
			all[i][at] = '='
			if at%2 == 0 {
				all[i][at] = 'a' + byte(random.IntN(26))
			}
		}
	}
	return all
}()

// recordID identifies a record within a round.
type recordID struct {
	producer int
	number   uint64 // from 1
}

func (id recordID) key(random uint64) []byte {
	key := binary.BigEndian.AppendUint64(make([]byte, 0, keyBytes), random)
	return binary.BigEndian.AppendUint64(append(key, byte(id.producer)), id.number)
}

func (id recordID) value() []byte {
	return values[(id.number*producerCount+uint64(id.producer))%uint64(len(values))][:]
}

func parseKey(key []byte) (recordID, bool) {
	if len(key) != keyBytes || key[8] >= producerCount {
		return recordID{}, false
	}
	return recordID{producer: int(key[8]), number: binary.BigEndian.Uint64(key[9:])}, true
}

// partitionOf spreads keys evenly, as a hash does. It is not left to the client, because the lead-in must reach every partition.
func partitionOf(key []byte, partitions int) int32 {
	return int32(binary.BigEndian.Uint64(key) % uint64(partitions))
}
