// A node posts two kinds of signed requests: batches of events, and reviews. In a review, the
// backend accepts, rejects or replaces a message before the cluster stores it.

package backend

import (
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"carillon.dev/backend/carillonv1"
	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

const (
	webhookSecretPrefix   = "whsec_"
	webhookSecretBytesMin = 16
	// The largest batch has 256 events, each with a content of 64 KiB. The escapes of JSON can make
	// that six times as long: 96 MiB. The rest is a reserve.
	webhookBodyBytesMax = 128 << 20
)

// ErrInvalidWebhook means that a request is forged, stale or malformed. Respond with 401, so that a
// node retries it.
var ErrInvalidWebhook = errors.New("the webhook request is invalid")

// WebhookVerifier verifies and parses the requests of docs/backend/webhooks.md. Their timestamp may differ from
// the clock by 5 minutes.
type WebhookVerifier struct {
	verifiers []*standardwebhooks.Webhook
}

// NewWebhookVerifier takes the text of `webhooks.secret_file`; during a rotation, the old and the new
// one. It fails if there is no secret, or if one is malformed.
func NewWebhookVerifier(secrets ...string) (*WebhookVerifier, error) {
	if len(secrets) == 0 {
		return nil, errors.New("there is no webhook secret; pass that of the nodes")
	}
	verifiers := make([]*standardwebhooks.Webhook, len(secrets))
	for i, secret := range secrets {
		key, err := decodeSecret(strings.TrimSpace(secret))
		if err != nil {
			return nil, fmt.Errorf("the webhook secret is not base64 after whsec_: %w", err)
		}
		if len(key) < webhookSecretBytesMin {
			return nil, errors.New("the webhook secret has fewer than 16 bytes; pass that of the nodes")
		}
		if verifiers[i], err = standardwebhooks.NewWebhookRaw(key); err != nil {
			return nil, err
		}
	}
	return &WebhookVerifier{verifiers}, nil
}

// decodeSecret reads a secret as the nodes do: base64 after whsec_, and otherwise the bytes of the
// text.
func decodeSecret(secret string) ([]byte, error) {
	if encoded, ok := strings.CutPrefix(secret, webhookSecretPrefix); ok {
		return base64.StdEncoding.DecodeString(encoded)
	}
	return []byte(secret), nil
}

// Events reads at most 128 MiB of a request, and returns its events or [ErrInvalidWebhook].
func (v *WebhookVerifier) Events(body io.Reader, headers http.Header) ([]*carillonv1.WebhookEvent, error) {
	var batch carillonv1.WebhookBatch
	if err := v.parse(body, headers, &batch); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalidWebhook, err)
	}
	return batch.Events, nil
}

// Review reads a request as Events does, and returns the texts to review or [ErrInvalidWebhook].
func (v *WebhookVerifier) Review(body io.Reader, headers http.Header) (*carillonv1.ReviewRequest, error) {
	var request carillonv1.ReviewRequest
	if err := v.parse(body, headers, &request); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalidWebhook, err)
	}
	return &request, nil
}

// parse decodes the body if any secret verifies it. It ignores unknown fields, which a newer node
// may send.
func (v *WebhookVerifier) parse(reader io.Reader, headers http.Header, message proto.Message) error {
	body, err := io.ReadAll(http.MaxBytesReader(nil, io.NopCloser(reader), webhookBodyBytesMax))
	if err != nil {
		return err
	}
	err = errors.New("the verifier has no secret; create it with NewWebhookVerifier")
	for _, verifier := range v.verifiers {
		if err = verifier.Verify(body, headers); err == nil {
			return protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(body, message)
		}
	}
	return err
}

// AcceptMessage returns the response body of a review that accepts the message.
func AcceptMessage() []byte {
	return []byte("{}")
}

// RejectMessage returns the response body of a review that rejects the message. The sender gets the
// reason. It fails if the reason is empty or not UTF-8.
func RejectMessage(reason string) ([]byte, error) {
	if reason == "" {
		return nil, errors.New("the reason is empty, which would accept the message; name a reason")
	}
	return protojson.Marshal(&carillonv1.ReviewResponse{RejectionReason: reason})
}

// ReplaceContent returns the response body of a review that accepts the message with this content
// instead. It fails if a text is not UTF-8.
func ReplaceContent(content *carillonv1.Content) ([]byte, error) {
	return protojson.Marshal(&carillonv1.ReviewResponse{Content: content})
}
