// Package backend has calls, user tokens and webhooks for application backends of Carillon.
//
// The package carillonv1 has the messages of the contract. docs/backend/go.md has examples.
package backend

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"carillon.dev/backend/carillonv1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
)

const defaultTimeout = 10 * time.Second

var (
	endpointPattern = regexp.MustCompile(`^(https?)://([^/@?#\s]+:\d+)/?$`)
	// Printable ASCII without spaces, as a header needs it. Development mode has an empty key.
	apiKeyPattern = regexp.MustCompile(`^[!-~]*$`)
	// By default gRPC waits up to two minutes before it connects to a restarted node.
	reconnect = grpc.ConnectParams{
		Backoff:           backoff.Config{BaseDelay: time.Second, MaxDelay: time.Second, Jitter: 0.2},
		MinConnectTimeout: 20 * time.Second,
	}
)

// Options configure a [Client].
type Options struct {
	// Endpoints are the client ports of some nodes, as https://HOST:PORT. Development mode has http://.
	Endpoints []string
	// APIKey authenticates the calls. Development mode needs none.
	APIKey string
	// CA has the CAs to trust, in PEM. The default is the CAs of the system.
	CA []byte
	// Timeout is the time for a call with all its retries, by default 10 s. A context can shorten it.
	Timeout time.Duration
}

// Client calls a cluster, and retries on other nodes. Goroutines can share one client.
// A call that fails returns an [*Error].
type Client struct {
	nodes []node
	// The index of the node that gets the calls. They stay with it until it fails.
	current atomic.Int64
	apiKey  string
	timeout time.Duration
	closed  atomic.Bool
	// The last answer of GetServerInfo, for idempotency keys.
	serverInfo atomic.Pointer[serverInfo]
}

type node struct {
	endpoint   string
	connection *grpc.ClientConn
}

// NewClient returns a client, which connects at its first call. It fails if an option is malformed.
func NewClient(options Options) (*Client, error) {
	client := &Client{
		apiKey:  strings.TrimSpace(options.APIKey),
		timeout: cmp.Or(options.Timeout, defaultTimeout),
	}
	if !apiKeyPattern.MatchString(client.apiKey) {
		return nil, errors.New("the API key is malformed; create one with `carillon api-key`")
	}
	if len(options.Endpoints) == 0 {
		return nil, errors.New("there is no endpoint; list https://HOST:PORT")
	}

	config := &tls.Config{}
	if options.CA != nil {
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(options.CA) {
			return nil, errors.New("the option CA has no certificate; pass the text of a PEM file")
		}
	}

	for _, endpoint := range options.Endpoints {
		connection, err := newConnection(endpoint, config)
		if err != nil {
			return nil, errors.Join(err, client.Close())
		}
		client.nodes = append(client.nodes, node{endpoint, connection})
	}
	return client, nil
}

func newConnection(endpoint string, config *tls.Config) (*grpc.ClientConn, error) {
	parts := endpointPattern.FindStringSubmatch(endpoint)
	if parts == nil {
		return nil, fmt.Errorf("the endpoint %q is invalid; use https://HOST:PORT", endpoint)
	}
	security := credentials.NewTLS(config)

	// This is for development mode. Nothing restricts the host, and an API key is sent unencrypted.
	if parts[1] == "http" {
		security = insecure.NewCredentials()
	}
	target := "dns:///" + parts[2]
	return grpc.NewClient(target, grpc.WithTransportCredentials(security), grpc.WithConnectParams(reconnect))
}

// Backend returns the calls that manage users. They need the scope `users`.
func (c *Client) Backend() carillonv1.BackendClient {
	return carillonv1.NewBackendClient(caller{client: c})
}

// Moderation returns the calls for moderators. They need the scope `moderation`.
func (c *Client) Moderation() carillonv1.ModerationClient {
	return carillonv1.NewModerationClient(caller{client: c})
}

// AsUser returns the calls of a user. They fail if the id is invalid, and the stream Connect always fails.
func (c *Client) AsUser(userID string) carillonv1.ChatClient {
	return carillonv1.NewChatClient(caller{client: c, userID: &userID})
}

// Close closes the connections. Calls that are running fail.
func (c *Client) Close() error {
	c.closed.Store(true)
	var errs []error
	for _, node := range c.nodes {
		errs = append(errs, node.connection.Close())
	}
	return errors.Join(errs...)
}

// caller is the connection that the generated clients use. It adds the headers and the retries to
// each call. With a userID, the API key acts as that user.
type caller struct {
	client *Client
	userID *string
}

func (c caller) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	// The context may have the headers of the backend's own callers, which must not choose the user.
	headers, _ := metadata.FromOutgoingContext(ctx)
	// Join turns nil into an empty map.
	headers = metadata.Join(headers)
	for _, name := range []string{"authorization", "carillon-user", "carillon-actor", "carillon-reason", idempotencyKeyHeader} {
		headers.Delete(name)
	}
	if c.client.apiKey != "" {
		headers.Set("authorization", "Bearer "+c.client.apiKey)
	}
	if c.userID != nil {
		if err := checkUserID(*c.userID); err != nil {
			return err
		}
		headers.Set("carillon-user", *c.userID)
	}
	setAuditHeaders(ctx, headers)

	// All attempts have the same id and the same idempotency key, so the call takes effect once.
	request = withRetryID(request)
	var key string
	return c.client.retry(metadata.NewOutgoingContext(ctx, headers), func(ctx context.Context, n node) (err *Error) {
		// A new key may need the cluster's time from a node, which can fail like any attempt. The
		// key stays empty if the cluster accepts none.
		if key == "" && !takesNoKey.MatchString(method) {
			if key, err = c.client.newIdempotencyKey(ctx, n); err != nil {
				return err
			}
		}
		if key != "" {
			ctx = metadata.AppendToOutgoingContext(ctx, idempotencyKeyHeader, key)
		}
		return n.invoke(ctx, method, request, response, options...)
	})
}

// invoke makes one attempt. The trailers have the id of the call in the node's log.
func (n node) invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) *Error {
	var trailers metadata.MD
	options = append([]grpc.CallOption{grpc.Trailer(&trailers)}, options...)
	if err := n.connection.Invoke(ctx, method, request, response, options...); err != nil {
		return newError(err, trailers, method, n.endpoint)
	}
	return nil
}

func (caller) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, fmt.Errorf("this package opens no streams; use webhooks or Sync: %w", errors.ErrUnsupported)
}
