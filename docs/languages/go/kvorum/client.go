// Package kvorum is a small client to copy. It shares keys, locks and jobs with Python programs.
package kvorum

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/apache/thrift/lib/go/thrift"

	"shop/kvstore"
)

const (
	silence  = 3 * time.Second // after this time without a reply, a call tries the next address
	callsMax = 16              // further reads and writes wait; watches and renewals don't count
)

var transient = []string{"UNAVAILABLE", "TIMEOUT", "INTERNAL", "OVERLOADED", "NOT_LEADER", "STALE", "FUTURE_VERSION"}

// notWritten lists the codes of an attempt that has changed nothing. A later release may add other codes.
var notWritten = []string{
	"BAD_REQUEST", "INVALID_ARGUMENT", "INVALID_KEY", "INVALID_OPERATION", "TOO_LARGE", "UNSUPPORTED",
	"CONFLICT", "TRANSACTION_TOO_OLD", "LEASE_NOT_FOUND", "NOT_A_COUNTER", "OVERFLOW", "FUTURE_VERSION",
	"NOT_LEADER", "UNAVAILABLE", "STALE", "OVERLOADED", "QUOTA_EXCEEDED", "UNAUTHENTICATED", "PERMISSION_DENIED",
}

// ErrUnknownOutcome marks a failed write that may have been applied, or may be applied later.
var ErrUnknownOutcome = errors.New("the outcome of the write is unknown")

// Refusal is a node's answer with an error code.
type Refusal struct{ Code, Text string }

func (r *Refusal) Error() string { return r.Code + ": " + r.Text }

type Config struct {
	Addresses []string // host:port of each node, or of one Kubernetes Service
	TLS       *tls.Config
	TokenFile string // read for each connection, so the token may be rotated
	Subspace  Key
	Timeout   time.Duration // for a read or write with all its retries; 30 s by default
}

// Client is safe for concurrent use.
type Client struct {
	config    Config
	failovers atomic.Int64 // selects the address
	idle      chan *session
	calls     chan struct{}
}

// A session makes one call at a time, under a client id of its own.
// So other writes cannot push the outcome of a retried write out of the cluster's memory.
type session struct {
	*kvstore.TransactionalKVClient
	socket    net.Conn
	address   string
	clientID  [16]byte
	requestID int64
}

type reply interface {
	GetErrorCode() string
	GetError() string
}

func New(config Config) *Client {
	config.Timeout = cmp.Or(config.Timeout, 30*time.Second)
	return &Client{config: config, idle: make(chan *session, 4*callsMax), calls: make(chan struct{}, callsMax)}
}

// Close closes the connections. Call it after all other calls have returned.
func (c *Client) Close() {
	for len(c.idle) > 0 {
		(<-c.idle).disconnect()
	}
}

// write is a call whose error tells whether any attempt may have been applied.
func write[R reply](ctx context.Context, c *Client, send func(*session) (R, error)) (R, error) {
	unknown := false
	answer, err := call(ctx, c, func(s *session) (R, error) {
		answer, err := send(s)
		unknown = unknown || err != nil || !slices.Contains(notWritten, answer.GetErrorCode())
		return answer, err
	})
	if err != nil && unknown {
		err = fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
	}
	return answer, err
}

// call waits for its turn, and retries within the client's timeout.
func call[R reply](ctx context.Context, c *Client, send func(*session) (R, error)) (none R, _ error) {
	ctx, cancel := context.WithTimeout(ctx, c.config.Timeout)
	defer cancel()
	select {
	case c.calls <- struct{}{}:
		defer func() { <-c.calls }()
		return retry(ctx, c, silence, send)
	case <-ctx.Done():
		return none, context.Cause(ctx)
	}
}

// retry sends a request until the answer is final, or the context ends. All attempts have the same ids.
func retry[R reply](ctx context.Context, c *Client, patience time.Duration, send func(*session) (R, error)) (answer R, err error) {
	s := c.borrow()
	defer c.giveBack(s)
	s.requestID++
	for pause := 50 * time.Millisecond; ctx.Err() == nil; pause = min(2*pause, time.Second) {
		failovers := c.failovers.Load()
		address := c.config.Addresses[int(failovers)%len(c.config.Addresses)]
		reused := s.socket != nil && s.address == address
		if err = nil; !reused {
			err = c.connect(ctx, s, address)
		}
		if err == nil {
			answer, err = attempt(ctx, s, patience, send)
		}
		refusal, refused := errors.AsType[*Refusal](err)
		switch {
		case err == nil:
			return answer, nil
		case refused && refusal.Code == "UNAUTHENTICATED" && reused:
			s.disconnect() // the file may have a newer token
		case refused && !slices.Contains(transient, refusal.Code):
			return answer, err
		case refused && refusal.Code == "OVERLOADED", ctx.Err() == context.Canceled:
			// Another node would do no better.
		default:
			s.disconnect() // with one address, the Service chooses a node for the next connection
			c.failovers.CompareAndSwap(failovers, failovers+1)
		}
		sleep(ctx, pause/2+mathrand.N(pause/2))
	}
	return answer, errors.Join(context.Cause(ctx), err)
}

// attempt sends a request once. Thrift doesn't stop when a context ends, so the socket is closed then.
func attempt[R reply](ctx context.Context, s *session, patience time.Duration, send func(*session) (R, error)) (R, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	socket := s.socket
	stop := context.AfterFunc(ctx, func() { socket.Close() })
	answer, err := send(s)
	if !stop() {
		err = fmt.Errorf("no reply from %s", socket.RemoteAddr())
	}
	if err != nil {
		s.disconnect()
	} else if code := answer.GetErrorCode(); code != "" {
		err = &Refusal{code, answer.GetError()}
	}
	return answer, err
}

func (c *Client) connect(ctx context.Context, s *session, address string) error {
	s.disconnect()
	s.address = address
	token, err := os.ReadFile(c.config.TokenFile)
	if err != nil {
		return err
	}
	dialer := tls.Dialer{Config: c.config.TLS, NetDialer: &net.Dialer{Timeout: silence}}
	secured, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}
	s.socket = secured.(*tls.Conn).NetConn()
	protocol := thrift.NewTBinaryProtocolConf(thrift.NewStreamTransportRW(secured), nil)
	s.TransactionalKVClient = kvstore.NewTransactionalKVClient(thrift.NewTStandardClient(protocol, protocol))
	_, err = attempt(ctx, s, silence, func(s *session) (reply, error) {
		return s.Authenticate(ctx, &kvstore.AuthenticateRequest{Token: strings.TrimSpace(string(token))})
	})
	if err != nil {
		s.disconnect()
	}
	return err
}

func (s *session) disconnect() {
	if s.socket != nil {
		s.socket.Close()
		s.socket = nil
	}
}

func (c *Client) borrow() *session {
	select {
	case s := <-c.idle:
		return s
	default:
		s := new(session)
		rand.Read(s.clientID[:])
		return s
	}
}

func (c *Client) giveBack(s *session) {
	select {
	case c.idle <- s:
	default:
		s.disconnect()
	}
}

func sleep(ctx context.Context, duration time.Duration) {
	select {
	case <-time.After(duration):
	case <-ctx.Done():
	}
}
