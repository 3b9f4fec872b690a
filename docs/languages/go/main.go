// Shares keys, a lock and a job with Python programs in the subspace "shop".
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"shop/kvorum"
	"shop/kvstore"
)

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: go run . HOST:PORT[,HOST:PORT...] CA_FILE TOKEN_FILE")
	}
	authorities := x509.NewCertPool()
	if !authorities.AppendCertsFromPEM(must(os.ReadFile(os.Args[2]))) {
		log.Fatal("no certificate in ", os.Args[2])
	}
	db := kvorum.New(kvorum.Config{
		Addresses: strings.Split(os.Args[1], ","),
		TLS:       &tls.Config{RootCAs: authorities},
		TokenFile: os.Args[3],
		Subspace:  kvorum.Key{"shop"},
	})
	defer db.Close()
	ctx := context.Background()
	before := must(db.Version(ctx))

	var user struct{ Name string }
	check(db.Set(ctx, kvorum.Key{"users", 42}, map[string]any{"name": "Ada"}))
	must(db.Get(ctx, kvorum.Key{"users", 42}, &user))
	fmt.Println("user:", user.Name)

	fmt.Println("visits:", must(db.Increment(ctx, kvorum.Key{"visits"}, 1)))

	check(db.Watch(ctx, kvorum.Key{"users"}, before, func(event *kvstore.WatchEvent) bool {
		fmt.Println("change:", event.Type, must(kvorum.Unpack(event.Key)))
		return false // true waits for the next change
	}))

	var reports int
	check(db.WithLock(ctx, kvorum.Key{"report"}, 30*time.Second, func(ctx context.Context, lock *kvorum.Lock) error {
		if _, err := db.Get(ctx, kvorum.Key{"reports"}, &reports); err != nil {
			return err
		}
		reports++
		return lock.Set(ctx, kvorum.Key{"reports"}, reports)
	}))
	fmt.Println("reports:", reports)

	var total int
	job := must(db.Enqueue(ctx, "default", "shop.total", []int{3, 4}))
	check(db.Result(ctx, job, &total))
	fmt.Println("total:", total)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
