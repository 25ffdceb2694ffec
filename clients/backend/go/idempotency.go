// All attempts of a change carry the same idempotency key, so the cluster applies the change once.
// A key begins with a time, and the cluster rejects it if that is more than 10 minutes from its
// own. The local clock may be wrong, so the time comes from GetServerInfo. See
// docs/sdks/protocol/idempotency.md.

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

// Reads change nothing, a message has its own id, and a read position only grows. So these calls
// need no key.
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
	// Abs makes the client ask again also after the wall clock has jumped back.
	if info == nil || time.Since(info.answeredAt).Abs() >= serverInfoKept {
		headers, _ := metadata.FromOutgoingContext(ctx)
		// Otherwise the audit log would record it as a call of the user.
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
