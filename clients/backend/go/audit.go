// The cluster's audit log records the calls of API keys. Two headers add why, and for whom.

package backend

import (
	"context"
	"net/url"

	"google.golang.org/grpc/metadata"
)

// Longer texts are cut. This is more than the audit log keeps, and less than a node rejects.
const auditTextBytesMax = 1024

// Audit is what the audit log records with a call. Both texts may be empty.
type Audit struct {
	// Reason says why the call is made.
	Reason string
	// Actor is the person for whom it is made.
	Actor string
}

type auditKey struct{}

// WithAudit returns a context whose calls of a [Client] are recorded with these texts.
func WithAudit(ctx context.Context, audit Audit) context.Context {
	return context.WithValue(ctx, auditKey{}, audit)
}

// setAuditHeaders adds the texts of [WithAudit], if the context has any. They are percent-encoded,
// because a header of gRPC must be ASCII.
func setAuditHeaders(ctx context.Context, headers metadata.MD) {
	audit, _ := ctx.Value(auditKey{}).(Audit)
	for name, text := range map[string]string{"carillon-reason": audit.Reason, "carillon-actor": audit.Actor} {
		if text != "" {
			headers.Set(name, url.PathEscape(text[:min(len(text), auditTextBytesMax)]))
		}
	}
}
