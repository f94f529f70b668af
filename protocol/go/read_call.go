package featuregrid

import (
	"context"
	"errors"
	"slices"
	"time"

	pb "featuregrid.local/featuregrid/featuregridpb"
)

const hedgeDelay = 50 * time.Millisecond

// readCall is one read with its failover and hedging. At most two attempts run at a time.
type readCall struct {
	client   *Client
	message  *pb.GetFeaturesRequest
	rows     int
	known    *layout
	finished chan readResult

	// Only the goroutine that supervises uses these.
	untried  []string
	running  []string
	failures []*Error
	hedgeDue <-chan time.Time
}

type readResult struct {
	address string
	batch   *Batch
	err     *Error
}

// run makes the first attempt on the caller's goroutine, so that the usual read needs no other. If that attempt is
// slow, the goroutine of the timer supervises the call, and ends the attempt when there is a result.
func (c *readCall) run(ctx context.Context) readResult {
	c.client.budget.earn()
	c.untried = c.client.nodes.addresses()
	if len(c.untried) == 1 {
		return c.attempt(ctx, c.untried[0])
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c.finished = make(chan readResult, 2)
	first := c.takeNext()
	hedged := make(chan readResult, 1)
	timer := time.AfterFunc(c.client.hedgeDelay, func() {
		c.hedge(ctx)
		hedged <- c.supervise(ctx)
		cancel()
	})
	c.finished <- c.attempt(ctx, first)
	if timer.Stop() {
		return c.supervise(ctx)
	}
	return <-hedged
}

func (c *readCall) attempt(ctx context.Context, address string) readResult {
	reply := new(pb.GetFeaturesResponse)
	failure := c.client.nodes.invoke(ctx, address, pb.FeatureGrid_GetFeatures_FullMethodName, c.message, reply)
	if failure != nil {
		return readResult{address: address, err: failure}
	}
	batch, err := decodeBatch(reply, c.rows, c.known)
	if err == nil && len(batch.columns) == 0 && c.rows > 0 {
		err = errors.New("it has no features")
	}
	if err != nil {
		return readResult{address: address, err: unreadableReply(address, err)}
	}
	return readResult{address: address, batch: batch}
}

// supervise need not watch ctx, because every attempt ends with it.
func (c *readCall) supervise(ctx context.Context) readResult {
	for len(c.running) > 0 {
		select {
		case <-c.hedgeDue:
			c.hedge(ctx)
		case result := <-c.finished:
			c.running = slices.DeleteFunc(c.running, func(address string) bool { return address == result.address })
			switch {
			case result.err == nil:
				c.client.nodes.markResponsive(result.address)
				return result
			case result.err.isNodeFailure():
				c.failOver(ctx, result)
			case result.err.Kind == ErrRateLimited && len(c.running) > 0:
				// Limits hold per node, so the other attempt may still succeed.
			default:
				return result
			}
		}
	}
	return readResult{err: foremost(c.failures).withMessagesOf(c.failures)}
}

func (c *readCall) failOver(ctx context.Context, failed readResult) {
	c.client.nodes.markUnresponsive(failed.address)
	c.failures = append(c.failures, failed.err)
	if len(c.untried) > 0 && failed.err.Kind != ErrDeadlineExceeded && c.client.budget.admitFailover(failed.err) {
		c.startNext(ctx)
	}
}

func (c *readCall) hedge(ctx context.Context) {
	// Later calls avoid the node, so that a frozen one does not exhaust the budget.
	c.client.nodes.markUnresponsive(c.running[0])
	// Both nodes would log a decision, possibly with different values.
	if c.message.DecisionId == "" && c.client.budget.spend() {
		c.startNext(ctx)
	}
}

func (c *readCall) startNext(ctx context.Context) {
	address := c.takeNext()
	go func() { c.finished <- c.attempt(ctx, address) }()
	c.hedgeDue = nil
	if len(c.untried) > 0 && len(c.running) == 1 {
		c.hedgeDue = time.After(c.client.hedgeDelay)
	}
}

func (c *readCall) takeNext() string {
	address := c.untried[0]
	c.untried = c.untried[1:]
	c.running = append(c.running, address)
	return address
}
