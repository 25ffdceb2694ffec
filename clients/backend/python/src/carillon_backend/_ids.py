"""The ids that this package checks or generates.

An attempt may succeed although its response is lost. The cluster stores one message, conversation
or report for each id, so a call sets the id once, before its first attempt.
"""

import copy
import re
import uuid

from google.protobuf.message import Message

from . import v1

# The cluster's rule. ',' and '/' are separators, for example in the conversation id
# direct:alice,bob.
USER_ID = re.compile(r"(?:(?![,/])[!-~]){1,128}")
# The field by which the cluster recognises a repeated request.
RETRY_ID_FIELDS: dict[type[Message], str] = {
    v1.SendMessageRequest: "client_message_id",
    v1.ScheduleMessageRequest: "client_message_id",
    v1.CreateConversationRequest: "request_id",
    v1.CreateReportRequest: "request_id",
}


def check_user_id(user_id: str) -> str:
    if not USER_ID.fullmatch(user_id):
        raise ValueError(
            f"the user id {user_id!r} is invalid; "
            "use 1 to 128 printable ASCII characters without spaces, ',' and '/'"
        )
    return user_id


def with_retry_id(request: Message) -> Message:
    """Returns the request, or a copy with a new id if it needs one."""
    field = RETRY_ID_FIELDS.get(type(request))
    if field is None or getattr(request, field):
        return request
    # The caller may use its request for another message, which must get another id.
    request = copy.deepcopy(request)
    setattr(request, field, str(uuid.uuid4()))
    return request
