// Lets the tests call the example in Go: one line of JSON for each call, and one for each answer.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"shop/kvorum"
	"shop/kvstore"
)

type command struct {
	Do, Text string
	Key      kvorum.Key
	Value    json.RawMessage
	Number   int64
}

var (
	db    *kvorum.Client
	ctx   = context.Background()
	input = json.NewDecoder(os.Stdin)
)

func main() {
	authorities := x509.NewCertPool()
	pem, _ := os.ReadFile(os.Args[2])
	authorities.AppendCertsFromPEM(pem)
	timeout, _ := time.ParseDuration(os.Args[4] + "s")
	db = kvorum.New(kvorum.Config{
		Addresses: strings.Split(os.Args[1], ","), TLS: &tls.Config{RootCAs: authorities}, TokenFile: os.Args[3],
		Timeout: timeout, Subspace: kvorum.Key{os.Args[5]},
	})
	input.UseNumber()
	serve(ctx, nil)
}

func answer(value any, err error) {
	line := map[string]any{"value": value}
	if err != nil {
		line = map[string]any{"error": err.Error()}
	}
	json.NewEncoder(os.Stdout).Encode(line)
}

func serve(held context.Context, lock *kvorum.Lock) error {
	for {
		var c command
		if err := input.Decode(&c); err != nil || c.Do == "release" {
			return err
		}
		for i, element := range c.Key {
			if number, is := element.(json.Number); is {
				c.Key[i], _ = number.Int64()
			}
		}
		answer(run(held, lock, c))
	}
}

func run(held context.Context, lock *kvorum.Lock, c command) (_ any, err error) {
	var value json.RawMessage
	stored, _ := hex.DecodeString(c.Text)
	switch c.Do {
	case "pack":
		return hex.EncodeToString(c.Key.Pack()), nil
	case "unpack":
		return kvorum.Unpack(stored)
	case "encode":
		stored, err = kvorum.Encode(c.Value)
		return hex.EncodeToString(stored), err
	case "decode":
		err = kvorum.Decode(stored, &value)
	case "get":
		_, err = db.Get(ctx, c.Key, &value)
	case "set":
		err = db.Set(ctx, c.Key, c.Value)
	case "increment":
		return db.Increment(ctx, c.Key, c.Number)
	case "burst":
		var group sync.WaitGroup
		sums, failures := make([]int64, c.Number), make([]error, c.Number)
		for i := range sums {
			group.Go(func() { sums[i], failures[i] = db.Increment(ctx, c.Key, 1) })
		}
		group.Wait()
		return sums, errors.Join(failures...)
	case "version":
		return db.Version(ctx)
	case "watch":
		err = db.Watch(ctx, c.Key, c.Number, func(event *kvstore.WatchEvent) bool {
			key, err := kvorum.Unpack(event.Key)
			answer([]any{event.Type, key}, err)
			return true
		})
	case "lock":
		err = db.WithLock(ctx, c.Key, time.Duration(c.Number)*time.Second, func(held context.Context, lock *kvorum.Lock) error {
			answer(lock.Token, nil)
			return serve(held, lock)
		})
	case "guarded":
		err = lock.Set(ctx, c.Key, c.Value) // not with held, so that the cluster must refuse the write
	case "lost":
		<-held.Done()
	case "enqueue":
		return db.Enqueue(ctx, "default", c.Text, c.Key...)
	case "result":
		err = db.Result(ctx, c.Text, &value)
	default:
		err = fmt.Errorf("no command %s", c.Do)
	}
	return value, err
}
