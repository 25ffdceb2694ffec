package backend

import (
	"context"
	"crypto/rand"
	"fmt"
	"regexp"
	"slices"
	"time"

	"carillon.dev/backend/carillonv1"
	"google.golang.org/grpc/metadata"
)

const (
	idempotencyKeyHeader = "idempotency-key"
	// serverInfoKept is how long a client uses an answer of GetServerInfo.
	serverInfoKept = time.Minute
)

// Reads, sends and read marks take no key: see docs/sdks/protocol/idempotency.md.
var takesNoKey = regexp.MustCompile(
	`/((Check|Explain|Get|Inspect|List|Search|Sync)\w*|MarkRead|Send(Partial)?Message)$`)

// serverInfo is an answer of GetServerInfo, with its time on this machine's wall clock.
type serverInfo struct {
	*carillonv1.GetServerInfoResponse
	answeredAt time.Time
}

// newIdempotencyKey returns a key with the cluster's time, or "" if the cluster accepts none.
func (c *Client) newIdempotencyKey(ctx context.Context, n node) (string, *Error) {
	info := c.serverInfo.Load()
	if info == nil || time.Since(info.answeredAt).Abs() >= serverInfoKept {
		headers, _ := metadata.FromOutgoingContext(ctx)
		headers.Delete("carillon-user")
		ctx = metadata.NewOutgoingContext(ctx, headers)
		request, response := &carillonv1.GetServerInfoRequest{}, &carillonv1.GetServerInfoResponse{}
		if err := n.invoke(ctx, carillonv1.Chat_GetServerInfo_FullMethodName, request, response); err != nil {
			return "", err
		}
		// Round(0) removes the monotonic clock, which would stand still while the machine sleeps.
		info = &serverInfo{response, time.Now().Round(0)}
		c.serverInfo.Store(info)
	}
	if !slices.Contains(info.Features, "idempotency_keys") {
		return "", nil
	}
	return fmt.Sprintf("%d-%s", info.ServerTimeMs+time.Since(info.answeredAt).Milliseconds(), rand.Text()), nil
}
