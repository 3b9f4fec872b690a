package kvorum

import (
	"context"
	"slices"
	"time"

	"shop/kvstore"
)

const longPoll = 5 * time.Second

// Get decodes a key's value into a pointer, and tells whether the key exists.
func (c *Client) Get(ctx context.Context, key Key, into any) (bool, error) {
	answer, err := c.read(ctx, key)
	if err != nil || !answer.Found {
		return false, err
	}
	return true, Decode(answer.Value, into)
}

func (c *Client) Set(ctx context.Context, key Key, value any) error {
	_, err := c.setIf(ctx, key, value)
	return err
}

// Increment adds to a counter, and returns the sum.
func (c *Client) Increment(ctx context.Context, key Key, by int64) (int64, error) {
	answer, err := c.commit(ctx, &kvstore.Operation{Type: "INCREMENT", Key: c.pack(key), Value: counter(by)})
	if err != nil {
		return 0, err
	}
	return answer.Numbers[0], nil
}

// Version is the present version. To miss no change, take the version, then read, then watch.
func (c *Client) Version(ctx context.Context) (int64, error) {
	answer, err := call(ctx, c, func(s *session) (*kvstore.GetReadVersionResponse, error) {
		return s.GetReadVersion(ctx, &kvstore.GetReadVersionRequest{Consistency: new("linearizable")})
	})
	if err != nil {
		return 0, err
	}
	return answer.ReadVersion, nil
}

// Watch reports each change after a version, of a key and the keys below it, until handle returns false.
// An event's type is "set", "delete", or "clear" for the range from its Key to its Value.
// The watch resumes after an outage. TRANSACTION_TOO_OLD means that changes are lost: read the keys again.
func (c *Client) Watch(ctx context.Context, key Key, version int64, handle func(*kvstore.WatchEvent) bool) error {
	return c.watch(ctx, "default", c.pack(key), version, handle)
}

func (c *Client) watch(ctx context.Context, family string, key []byte, version int64, handle func(*kvstore.WatchEvent) bool) error {
	request := kvstore.NewWatchRequest() // a struct literal would lose the IDL's defaults
	request.Ranges = []*kvstore.WatchRange{{BeginKey: key, EndKey: rangeEnd(key), ColumnFamily: &family}}
	request.FromVersion, request.TimeoutMs = version, int32(longPoll.Milliseconds())
	for {
		answer, err := retry(ctx, c, longPoll+silence, func(s *session) (*kvstore.WatchResponse, error) {
			return s.Watch(ctx, request)
		})
		if err != nil {
			return err
		}
		for _, event := range answer.Events {
			if !handle(event) {
				return nil
			}
		}
		request.FromVersion = answer.ResumeVersion
	}
}

func firstChange(*kvstore.WatchEvent) bool { return false }

// Every element of a tuple begins with a byte below 0x34.
func rangeEnd(key []byte) []byte { return slices.Concat(key, []byte{0x34}) }

func (c *Client) pack(key Key) []byte { return slices.Concat(c.config.Subspace, key).Pack() }

func (c *Client) read(ctx context.Context, key Key) (*kvstore.GetResponse, error) {
	return call(ctx, c, func(s *session) (*kvstore.GetResponse, error) {
		return s.Get(ctx, &kvstore.GetRequest{Key: c.pack(key), Consistency: new("linearizable")})
	})
}

func (c *Client) setIf(ctx context.Context, key Key, value any, conditions ...*kvstore.Operation) (bool, error) {
	stored, err := Encode(value)
	if err != nil {
		return false, err
	}
	answer, err := c.commit(ctx, append(conditions, &kvstore.Operation{Type: "set", Key: c.pack(key), Value: stored})...)
	return err == nil && !answer.GetUnmet(), err
}

func (c *Client) commit(ctx context.Context, operations ...*kvstore.Operation) (*kvstore.AtomicCommitResponse, error) {
	return write(ctx, c, func(s *session) (*kvstore.AtomicCommitResponse, error) {
		request := kvstore.NewAtomicCommitRequest()
		request.Operations, request.ClientID, request.RequestID = operations, s.clientID[:], &s.requestID
		return s.AtomicCommit(ctx, request)
	})
}
