// Streams a message, as in docs/backend/streaming.md. A bot uses this for text that a language
// model is still writing. A reader can ask the bot to stop; the cluster reports that only in its
// response to a piece of the text.

package backend

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"
	"unicode/utf16"
	"unicode/utf8"

	v1 "carillon.dev/backend/carillonv1"
	"google.golang.org/protobuf/proto"
)

const (
	// New text goes out at most this often. A shorter interval looks smoother, and costs more calls.
	pieceInterval = 100 * time.Millisecond
	// The whole text goes out this often, also without a change. That serves a reader who has
	// reloaded the page or lost a piece, and its response reports a stop.
	repeatInterval = 2 * time.Second
	// The contract's content_bytes_max, without the tag and the length of the text.
	textBytesMax = 65_532
	// A lower bound, so that splitting always advances. If the other fields leave less for the
	// text, the node rejects the message.
	textBytesMin        = 1_024
	statusCharactersMax = 64
)

// Chunk has more text, or what the sender does until the next text, such as "Searching".
type Chunk struct{ Text, Status string }

// Stream is the source of a message's text.
type Stream struct {
	// Chunks runs in another goroutine. A stop cancels its context.
	Chunks func(context.Context) iter.Seq2[Chunk, error]
	// MayStop decides whose stop counts. If it is nil, each user's does.
	MayStop func(userID string) bool
}

// Streamed is the result of [StreamMessage].
type Streamed struct {
	// Sent has one response, or several if the text did not fit into one message.
	Sent    []*v1.SendMessageResponse
	Stopped bool
}

// StreamMessage shows the text of a stream while it grows, and then sends it with the other fields of the
// request. The request's own text is sent only if the stream has none.
//
// After a stop or an error of the iterator, it sends the text so far, and then returns that error.
func StreamMessage(ctx context.Context, chat v1.ChatClient, request *v1.SendMessageRequest, stream Stream) (Streamed, error) {
	w := writer{chat: chat, request: request, id: cmp.Or(request.ClientMessageId, rand.Text())}
	reading, cancel := context.WithCancel(ctx)
	defer cancel()
	chunks, ended := make(chan Chunk), make(chan error, 1)
	go func() { ended <- stream.read(reading, chunks) }()
	mayStop := func(id string) bool { return stream.MayStop == nil || stream.MayStop(id) }

	// The first piece goes out at once, so that readers see the message before it has text.
	timer := time.NewTimer(0)
	for {
		var stoppedBy []string
		var err error
		select {
		case chunk := <-chunks:
			err = w.add(ctx, chunk)
		case <-timer.C:
			stoppedBy, err = w.show(ctx)
			timer.Reset(pieceInterval)
		// The channel of chunks has no buffer, so the writer has all chunks by now.
		case failure := <-ended:
			err = errors.Join(failure, w.send(ctx, len(w.text)))
			return Streamed{Sent: w.sent}, err
		case <-ctx.Done():
			err = ctx.Err()
		}
		if err != nil {
			return Streamed{Sent: w.sent}, err
		}

		if slices.ContainsFunc(stoppedBy, mayStop) {
			cancel()
			err = w.send(ctx, len(w.text))
			return Streamed{Sent: w.sent, Stopped: true}, err
		}
	}
}

func (s Stream) read(ctx context.Context, chunks chan<- Chunk) error {
	for chunk, err := range s.Chunks(ctx) {
		if err != nil {
			return err
		}
		select {
		case chunks <- chunk:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// writer has the text that is in no message yet, and how much of it the readers have.
// While the text grows, readers get pieces with the new text, which the cluster does not store.
// A piece may be lost, so the whole text is repeated at intervals.
type writer struct {
	chat             v1.ChatClient
	request          *v1.SendMessageRequest
	sent             []*v1.SendMessageResponse
	id, text, status string
	shownBytes       int
	changed          bool
	repeatAt         time.Time
}

// add adds a chunk, and sends each message that is full.
func (w *writer) add(ctx context.Context, chunk Chunk) error {
	if chunk != (Chunk{}) {
		w.text += chunk.Text
		// The precision of %s cuts by characters. A chunk with only text clears the status.
		w.status, w.changed = fmt.Sprintf("%.*s", statusCharactersMax, wholeCharacters(chunk.Status)), true
	}
	// The text gets the bytes that the content's other fields leave.
	bytesMax := max(textBytesMax-proto.Size(w.request.Content), textBytesMin)
	for len(w.text) > bytesMax {
		// End the message after a line in its second half, or else between two characters.
		end := strings.LastIndexByte(w.text[:bytesMax], '\n') + 1
		if end <= bytesMax/2 {
			for end = bytesMax; end > bytesMax-utf8.UTFMax && !utf8.RuneStart(w.text[end]); {
				end--
			}
		}
		if err := w.send(ctx, end); err != nil {
			return err
		}
	}
	return nil
}

// show sends a piece if one is due. It returns the users who ask to stop.
func (w *writer) show(ctx context.Context) ([]string, error) {
	if time.Now().After(w.repeatAt) {
		w.shownBytes, w.repeatAt = 0, time.Now().Add(repeatInterval)
	} else if !w.changed {
		return nil, nil
	}

	text := wholeCharacters(w.text)
	// The contract counts the offset in UTF-16 code units.
	request := &v1.SendPartialMessageRequest{ConversationId: w.request.ConversationId, Partial: &v1.PartialMessage{
		ClientMessageId: w.id,
		Offset:          uint32(len(utf16.Encode([]rune(text[:w.shownBytes])))),
		Text:            text[w.shownBytes:],
		Status:          w.status,
		Markdown:        w.request.Content.GetMarkdown(),
	}}
	w.shownBytes, w.changed = len(text), false

	// A piece must not delay the text for longer than its repetition would.
	ctx, cancel := context.WithTimeout(ctx, repeatInterval)
	defer cancel()
	response, err := w.chat.SendPartialMessage(ctx, request)
	if failure, ok := errors.AsType[*Error](err); ok && failure.Retryable {
		// The next repetition repairs the gap.
		return nil, nil
	}
	return response.GetStoppedByIds(), err
}

// send sends the text up to an end as a message.
func (w *writer) send(ctx context.Context, end int) error {
	// A message cannot be empty, so the last resort is an ellipsis.
	text := cmp.Or(wholeCharacters(w.text[:end]), w.request.Content.GetText(), "…")
	request := proto.CloneOf(w.request)
	proto.Merge(request, &v1.SendMessageRequest{ClientMessageId: w.id, Content: &v1.Content{Text: text}})
	response, err := w.chat.SendMessage(ctx, request)
	if err != nil {
		return err
	}
	// The next id is a hash of this one. A bot that crashes and answers again with the same first
	// id thus repeats all ids, and the cluster stores no second copy.
	w.id = fmt.Sprintf("%x", sha256.Sum256([]byte(w.id)))
	// The zero time forces a repetition, which resets shownBytes for the next message.
	w.sent, w.text, w.repeatAt = append(w.sent, response), w.text[end:], time.Time{}
	return nil
}

// wholeCharacters drops invalid bytes, which protobuf would reject. A chunk may end within a
// character, and the next chunk then completes it.
func wholeCharacters(text string) string { return strings.ToValidUTF8(text, "") }
