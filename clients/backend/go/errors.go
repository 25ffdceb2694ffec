package backend

import (
	"cmp"
	"fmt"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// Error is the failure of a call. After retries, it is the error of the last attempt.
type Error struct {
	Code codes.Code
	// Reason is a stable name such as CONVERSATION_NOT_FOUND. It is empty if no node answered.
	Reason string
	// Metadata has the values that belong to the reason, such as `limit` and `max`.
	Metadata map[string]string
	// Retryable is whether the same request can succeed later. It may also have succeeded already.
	Retryable bool
	// RetryDelay is the time to wait before a retry, or 0 if the node named none.
	RetryDelay time.Duration
	// RequestID is the id of the call in the node's log. It is empty if no node answered.
	RequestID string

	message string
	cause   error
}

func (e *Error) Error() string { return e.message }

// Unwrap returns the error of gRPC.
func (e *Error) Unwrap() error { return e.cause }

// newError converts the error of one attempt. Each error of a node has details, and a temporary one
// has a RetryInfo among them. The details alone decide about a retry, and the code does not.
func newError(cause error, trailers metadata.MD, method, endpoint string) *Error {
	answer := status.Convert(cause)
	details := answer.Details()

	// An error without details does not come from a node, so another attempt may succeed.
	err := &Error{Code: answer.Code(), Retryable: len(details) == 0, cause: cause}
	if ids := trailers.Get("x-request-id"); len(ids) > 0 {
		err.RequestID = ids[0]
	}
	for _, detail := range details {
		switch detail := detail.(type) {
		case *errdetails.ErrorInfo:
			err.Reason, err.Metadata = detail.Reason, detail.Metadata
		case *errdetails.RetryInfo:
			err.Retryable, err.RetryDelay = true, detail.RetryDelay.AsDuration()
		}
	}
	reason := cmp.Or(err.Reason, err.Code.String())
	err.message = fmt.Sprintf("%s at %s: %s: %s", method, endpoint, reason, answer.Message())
	return err
}
