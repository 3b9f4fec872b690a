package kvorum

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"shop/kvstore"
)

const lockFamily = "kvorum.locks"

var ErrLockLost = errors.New("the lock is lost")

type Lock struct {
	Token                int64 // the fencing token, which grows with each holder
	client               *Client
	queue, place, holder []byte
}

// WithLock waits for the lock that Python calls db.lock(name), and holds the lock while work runs.
// If the lock is lost, the context of work ends, and the result is ErrLockLost.
// A ttl of 15 s or more leaves time for a failover.
func (c *Client) WithLock(ctx context.Context, name Key, ttl time.Duration, work func(context.Context, *Lock) error) error {
	host, _ := os.Hostname()
	holder, _ := Encode(fmt.Sprintf("%s:%d", host, os.Getpid()))
	queue, asked := append(c.pack(name), 0x03), time.Now()
	grant, err := write(ctx, c, func(s *session) (*kvstore.GrantLeaseResponse, error) {
		return s.GrantLease(ctx, &kvstore.GrantLeaseRequest{
			TTLMs: ttl.Milliseconds(), Queue: queue, Holder: holder, ClientID: s.clientID[:], RequestID: &s.requestID,
		})
	})
	if err != nil {
		return err
	}
	// The lease lasts until work has returned, even if the caller's context ends first.
	leased, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	defer c.revoke(leased, grant.GetLeaseID())
	held, lose := context.WithCancelCause(ctx)
	defer lose(nil)
	go func() { lose(fmt.Errorf("%w: %w", ErrLockLost, c.renew(leased, grant.GetLeaseID(), ttl, asked))) }()

	lock := &Lock{grant.GetPlace(), c, queue, slices.Concat(queue, Key{grant.GetPlace()}.Pack()), holder}
	// After a slow grant, "first" may be out of date.
	if !grant.GetFirst() || time.Since(asked) > ttl/3 {
		if err := lock.wait(held); err != nil {
			return err
		}
	}
	err = work(held, lock)
	if cause := context.Cause(held); errors.Is(cause, ErrLockLost) && !errors.Is(err, ErrLockLost) {
		return errors.Join(cause, err)
	}
	return err
}

// Set writes only if the lock is still held at the commit. A paused program can lose a lock without noticing.
func (l *Lock) Set(ctx context.Context, key Key, value any) error {
	guard := &kvstore.Operation{Type: "IF_EQUAL", Key: l.place, Value: l.holder, ColumnFamily: new(lockFamily)}
	written, err := l.client.setIf(ctx, key, value, guard)
	if err == nil && !written {
		return ErrLockLost
	}
	return err
}

// wait returns when this place is the first. It watches only the place ahead, so a release wakes one waiter.
func (l *Lock) wait(ctx context.Context) error {
	request := kvstore.NewGetKeysRequest()
	request.BeginKey, request.EndKey, request.Reverse, request.Limit = l.queue, rangeEnd(l.place), true, 2
	request.ColumnFamily, request.Consistency = new(lockFamily), new("linearizable")
	for {
		places, err := call(ctx, l.client, func(s *session) (*kvstore.GetKeysResponse, error) {
			return s.GetKeys(ctx, request)
		})
		switch {
		case err != nil:
			return err
		case len(places.Keys) == 0 || !bytes.Equal(places.Keys[0], l.place):
			return ErrLockLost
		case len(places.Keys) == 1:
			return nil
		}
		if err := l.client.watch(ctx, lockFamily, places.Keys[1], places.ReadVersion, firstChange); err != nil {
			return err
		}
	}
}

// renew returns when the lease may have ended. A lease's time counts from the request, not from the reply.
func (c *Client) renew(ctx context.Context, lease int64, ttl time.Duration, asked time.Time) (err error) {
	for err == nil {
		alive, cancel := context.WithDeadline(ctx, asked.Add(ttl))
		sleep(alive, ttl/3-time.Since(asked))
		_, err = retry(alive, c, silence, func(s *session) (reply, error) {
			asked = time.Now()
			return s.RenewLease(alive, &kvstore.RenewLeaseRequest{LeaseID: lease})
		})
		cancel()
	}
	return err
}

// revoke ignores errors: without renewals, the lease ends by itself.
func (c *Client) revoke(ctx context.Context, lease int64) {
	call(ctx, c, func(s *session) (reply, error) {
		return s.RevokeLease(ctx, &kvstore.RevokeLeaseRequest{LeaseID: lease})
	})
}
