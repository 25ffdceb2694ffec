// The ids that this package checks or generates.
//
// An attempt may succeed although its response is lost. The cluster stores one message,
// conversation or report for each id, so a call sets the id once, before its first attempt.

package backend

import (
	"crypto/rand"
	"fmt"
	"regexp"
	"strings"

	"carillon.dev/backend/carillonv1"
	"google.golang.org/protobuf/proto"
)

var userIDPattern = regexp.MustCompile(`^[!-~]{1,128}$`)

// checkUserID applies the cluster's rule before an id goes into a header or a token. ',' and '/'
// are separators, for example in the conversation id direct:alice,bob.
func checkUserID(id string) error {
	if !userIDPattern.MatchString(id) || strings.ContainsAny(id, ",/") {
		return fmt.Errorf("the user id %q is invalid; "+
			"use 1 to 128 printable ASCII characters without spaces, ',' and '/'", id)
	}
	return nil
}

// withRetryID returns a request with the id by which the cluster recognises a retry. It changes a
// copy: the caller may use its request for another message, which must get another id.
func withRetryID(request any) any {
	switch original := request.(type) {
	case *carillonv1.SendMessageRequest:
		return merged(&carillonv1.SendMessageRequest{ClientMessageId: rand.Text()}, original)
	case *carillonv1.ScheduleMessageRequest:
		return merged(&carillonv1.ScheduleMessageRequest{ClientMessageId: rand.Text()}, original)
	case *carillonv1.CreateConversationRequest:
		return merged(&carillonv1.CreateConversationRequest{RequestId: rand.Text()}, original)
	case *carillonv1.CreateReportRequest:
		return merged(&carillonv1.CreateReportRequest{RequestId: rand.Text()}, original)
	}
	return request
}

// merged overwrites the defaults with the fields that the request sets.
func merged(defaults, request proto.Message) proto.Message {
	proto.Merge(defaults, request)
	return defaults
}
