package backend

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"
)

const (
	attemptsMax  = 20
	backoffFirst = 100 * time.Millisecond
	backoffMax   = 5 * time.Second
)

// retry repeats an attempt on the nodes in turn, by the rule in docs/reference/errors.md. An
// attempt is repeated if the connection has failed, or if the node's error names a delay. The wait
// is that delay, or else an exponential backoff with jitter. If the wait would pass the deadline,
// the call fails at once with the real error.
func (c *Client) retry(parent context.Context, attempt func(context.Context, node) *Error) error {
	deadline := time.Now().Add(c.timeout)
	if own, ok := parent.Deadline(); ok && own.Before(deadline) {
		deadline = own
	}
	// A node that never answers must leave time for another node.
	attemptMax := time.Until(deadline) / 2

	for failures := 0; ; failures++ {
		index := c.current.Load()
		ctx, cancel := context.WithTimeout(parent, min(attemptMax, time.Until(deadline)))
		err := attempt(ctx, c.nodes[index])
		cancel()
		if err == nil {
			return nil
		}
		if parent.Err() != nil {
			return errors.Join(err, parent.Err())
		}
		if !err.Retryable || c.closed.Load() {
			return err
		}

		// Change to the next node, unless another call has done so.
		c.current.CompareAndSwap(index, (index+1)%int64(len(c.nodes)))
		wait := err.RetryDelay
		if wait == 0 {
			// attemptsMax keeps the shift from overflowing.
			backoff := min(backoffFirst<<failures, backoffMax)
			wait = backoff/2 + rand.N(backoff/2)
		}
		if failures+1 == attemptsMax || wait >= time.Until(deadline) {
			return err
		}

		select {
		case <-time.After(wait):
		case <-parent.Done():
			return errors.Join(err, parent.Err())
		}
	}
}
