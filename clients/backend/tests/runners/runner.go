// Runs the commands of the tests with the Go package. ../runner.py describes them.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"iter"
	"log"
	"net/http"
	"os"
	"strings"
	"time"

	"carillon.dev/backend"
	v1 "carillon.dev/backend/carillonv1"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

type command struct {
	Op, CA, User, Method, Issuer, Audience string
	Reason, Actor, Stopper                 string
	Endpoints, Secrets, Steps              []string
	Request                                json.RawMessage
	Times                                  int
	Body                                   []byte
	Headers                                map[string]string
	Secret                                 *string
	PrivateKey                             string        `json:"private_key"`
	APIKey                                 string        `json:"api_key"`
	KeyID                                  string        `json:"key_id"`
	DeviceID                               string        `json:"device_id"`
	TimeoutMs                              time.Duration `json:"timeout_ms"`
	LifetimeS                              time.Duration `json:"lifetime_s"`
}

func toJSON(message proto.Message) json.RawMessage {
	return json.RawMessage(protojson.Format(message))
}

func repeat[Q, R proto.Message](c command, request Q, method func(context.Context, Q, ...grpc.CallOption) (R, error)) (any, error) {
	if err := protojson.Unmarshal(c.Request, request); err != nil {
		log.Fatal(err)
	}
	ctx := backend.WithAudit(context.Background(), backend.Audit{Reason: c.Reason, Actor: c.Actor})
	var responses []json.RawMessage
	for range c.Times {
		response, err := method(ctx, request)
		if err != nil {
			return nil, err
		}
		responses = append(responses, toJSON(response))
	}
	return responses, nil
}

func call(c command) (any, error) {
	client, err := backend.NewClient(backend.Options{
		Endpoints: c.Endpoints, APIKey: c.APIKey, CA: []byte(c.CA), Timeout: c.TimeoutMs * time.Millisecond,
	})
	if err != nil {
		return nil, err
	}
	defer client.Close()
	if c.Op == "stream" {
		return stream(c, client.AsUser(c.User))
	}
	switch c.Method {
	case "SendMessage":
		return repeat(c, &v1.SendMessageRequest{}, client.AsUser(c.User).SendMessage)
	case "ScheduleMessage":
		return repeat(c, &v1.ScheduleMessageRequest{}, client.AsUser(c.User).ScheduleMessage)
	case "CreateConversation":
		return repeat(c, &v1.CreateConversationRequest{}, client.AsUser(c.User).CreateConversation)
	case "GetUsers":
		return repeat(c, &v1.GetUsersRequest{}, client.Backend().GetUsers)
	case "UpdateUsers":
		return repeat(c, &v1.UpdateUsersRequest{}, client.Backend().UpdateUsers)
	case "RevokeTokens":
		return repeat(c, &v1.RevokeTokensRequest{}, client.Backend().RevokeTokens)
	case "CreateReport":
		return repeat(c, &v1.CreateReportRequest{}, client.AsUser(c.User).CreateReport)
	case "ListReports":
		return repeat(c, &v1.ListReportsRequest{}, client.Moderation().ListReports)
	case "ResolveReport":
		return repeat(c, &v1.ResolveReportRequest{}, client.Moderation().ResolveReport)
	}
	panic(c.Method)
}

// play yields the chunks of a step, and returns whether to continue.
func play(ctx context.Context, step string, yield func(backend.Chunk, error) bool) bool {
	switch kind, value, _ := strings.Cut(step, ":"); kind {
	case "fail":
		return yield(backend.Chunk{}, errors.New("the model failed"))
	case "status":
		return yield(backend.Chunk{Status: value}, nil)
	case "endless":
		for yield(backend.Chunk{Text: "."}, nil) {
			time.Sleep(10 * time.Millisecond)
		}
		return false
	case "wait":
		for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
			if _, err := os.Stat(value); err == nil {
				return true
			}
		}
		return false
	}
	// The last byte comes alone, also if it is part of a character.
	last := len(step) - 1
	return yield(backend.Chunk{Text: step[:last]}, nil) && yield(backend.Chunk{Text: step[last:]}, nil)
}

func stream(c command, chat v1.ChatClient) (any, error) {
	request := &v1.SendMessageRequest{}
	if err := protojson.Unmarshal(c.Request, request); err != nil {
		log.Fatal(err)
	}
	ended := make(chan struct{})
	chunks := func(ctx context.Context) iter.Seq2[backend.Chunk, error] {
		return func(yield func(backend.Chunk, error) bool) {
			defer close(ended)
			for _, step := range c.Steps {
				if !play(ctx, step, yield) {
					return
				}
			}
		}
	}
	mayStop := func(id string) bool { return id == c.Stopper }
	result, err := backend.StreamMessage(context.Background(), chat, request, backend.Stream{Chunks: chunks, MayStop: mayStop})
	<-ended
	var seqs []uint64
	for _, response := range result.Sent {
		seqs = append(seqs, response.Seq)
	}
	return map[string]any{"seqs": seqs, "stopped": result.Stopped}, err
}

func mint(c command) (any, error) {
	options := backend.SignerOptions{KeyID: c.KeyID, Issuer: c.Issuer, Audience: c.Audience}
	if c.Secret != nil {
		options.Secret = []byte(*c.Secret)
	} else {
		options.PrivateKey = []byte(c.PrivateKey)
	}
	signer, err := backend.NewTokenSigner(options)
	if err != nil {
		return nil, err
	}
	return signer.Mint(c.User, backend.TokenOptions{Lifetime: c.LifetimeS * time.Second, DeviceID: c.DeviceID})
}

func webhook(c command) (any, error) {
	verifier, err := backend.NewWebhookVerifier(c.Secrets...)
	if err != nil {
		return nil, err
	}
	headers := http.Header{}
	for name, value := range c.Headers {
		headers.Set(name, value)
	}
	if c.Op == "review" {
		request, err := verifier.Review(bytes.NewReader(c.Body), headers)
		if err != nil {
			return nil, err
		}
		response, err := decide(request.Content.Text)
		return string(response), err
	}
	events, err := verifier.Events(bytes.NewReader(c.Body), headers)
	var found []json.RawMessage
	for _, event := range events {
		found = append(found, toJSON(event))
	}
	return found, err
}

func decide(text string) ([]byte, error) {
	if reason, ok := strings.CutPrefix(text, "reject:"); ok {
		return backend.RejectMessage(reason)
	}
	if text, ok := strings.CutPrefix(text, "replace:"); ok {
		return backend.ReplaceContent(&v1.Content{Text: text})
	}
	return backend.AcceptMessage(), nil
}

func run(c command) map[string]any {
	operations := map[string]func(command) (any, error){"call": call, "stream": call, "mint": mint, "events": webhook, "review": webhook}
	result, err := operations[c.Op](c)
	var failure *backend.Error
	switch {
	case err == nil:
		return map[string]any{"ok": result}
	case errors.As(err, &failure):
		return map[string]any{
			"error": "call", "message": err.Error(), "code": failure.Code, "reason": failure.Reason,
			"metadata": failure.Metadata, "retryable": failure.Retryable,
			"retry_delay_ms": failure.RetryDelay.Milliseconds(), "request_id": failure.RequestID,
		}
	case errors.Is(err, backend.ErrInvalidWebhook):
		return map[string]any{"error": "webhook", "message": err.Error()}
	}
	return map[string]any{"error": "argument", "message": err.Error()}
}

func main() {
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for input.More() {
		var c command
		if err := input.Decode(&c); err != nil {
			log.Fatal(err)
		}
		if err := output.Encode(run(c)); err != nil {
			log.Fatal(err)
		}
	}
}
