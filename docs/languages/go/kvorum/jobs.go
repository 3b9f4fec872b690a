package kvorum

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"time"

	"shop/kvstore"
)

const tasks = "kvorum.tasks"

// Enqueue asks a Python worker to run a task, and returns the job's id.
func (c *Client) Enqueue(ctx context.Context, queue, task string, args ...any) (string, error) {
	arguments, err := json.Marshal([]any{append([]any{}, args...), map[string]any{}})
	if err != nil {
		return "", err
	}
	now := time.Now().UnixMicro()
	id := fmt.Sprintf("%014x%014x", now, rand.Int64N(1<<56))
	job := map[string]any{
		"id": id, "task": task, "queue": queue, "priority": 0, "state": "waiting", "lane": "", "attempts": 0,
		"enqueued": float64(now) / 1e6, "due": float64(now) / 1e6,
		"arguments": arguments, // bytes become base64
	}
	var operations []*kvstore.Operation
	add := func(kind string, key Key, value []byte) {
		operations = append(operations, &kvstore.Operation{Type: kind, Key: c.pack(key), Value: value})
	}
	if len(arguments) > 1000 {
		job["arguments"] = true
		add("set", Key{tasks, "arguments", id}, arguments)
	}
	record, _ := json.Marshal(job)
	add("set", Key{tasks, "job", id}, record)
	add("set", Key{tasks, "queue", queue, "waiting", "", 0, now, id}, record)
	add("ADD", Key{tasks, "count", queue, "waiting"}, counter(1))
	add("MAX", Key{tasks, "format"}, counter(1))
	_, err = c.commit(ctx, operations...)
	return id, err
}

// Result waits for a job's end, and decodes what the task returned into a pointer.
func (c *Client) Result(ctx context.Context, id string, into any) error {
	key := Key{tasks, "job", id}
	for {
		answer, err := c.read(ctx, key)
		if err != nil {
			return err
		}
		if !answer.Found {
			return fmt.Errorf("job %s is gone", id)
		}
		var job struct {
			State, Error string
			Result       json.RawMessage
		}
		if err := json.Unmarshal(answer.Value, &job); err != nil {
			return err
		}
		switch job.State {
		case "done":
			return c.decodeResult(ctx, id, job.Result, &[]any{into})
		case "dead", "cancelled":
			return fmt.Errorf("job %s is %s: %s", id, job.State, job.Error)
		}
		if err := c.Watch(ctx, key, answer.GetReadVersion(), firstChange); err != nil {
			return err
		}
	}
}

func (c *Client) decodeResult(ctx context.Context, id string, field json.RawMessage, into *[]any) error {
	switch string(field) {
	case "", "null":
		return nil
	case "true": // a large result has its own key
		found, err := c.Get(ctx, Key{tasks, "result", id}, into)
		if err == nil && !found {
			return fmt.Errorf("job %s is gone", id)
		}
		return err
	}
	var text []byte // from base64
	if err := json.Unmarshal(field, &text); err != nil {
		return err
	}
	return json.Unmarshal(text, into)
}
