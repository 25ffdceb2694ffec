// Asks a customer for 1 to 5 stars after a support conversation was closed. The id of such a conversation is
// `support:<team>,<customer>`, so its end tells whether this user is the customer and not an agent.
import { useState } from "react";
import type { SupportStatus } from "../../../contract.ts";
import { useAllows, useConversation } from "../../index.ts";
import { useEnvironment } from "../context.tsx";
import { IconButton } from "../icons.tsx";
import { Field, Form, textOf, useAction } from "./forms.tsx";
import { COMMENT_LENGTH_MAX } from "./report.tsx";

const STAR = "M12 3l2.8 5.8 6.2.9-4.5 4.4 1.1 6.3-5.6-3-5.6 3 1.1-6.3L3 9.7l6.2-.9z";

export function SupportRating({ id }: { id: string }) {
  const { chat } = useEnvironment();
  const support = useConversation(chat, id).value?.support;
  const mayRate = useAllows(chat)("RateSupportConversation") && id.endsWith(`,${chat.user}`);
  // The cluster accepts a rating only while the conversation is closed. `key` resets `given` for another one.
  return mayRate && support?.state === "SUPPORT_STATE_CLOSED" && <Stars key={id} id={id} {...support} />;
}

/** A star counts at once, because few customers write a comment. */
function Stars({ id, rating = 0, comment }: SupportStatus & { id: string }) {
  const { chat, texts } = useEnvironment();
  const { run, feedback } = useAction();
  // `rating` is the stored value. `given` is set after a click here, and reveals the field for a comment.
  const [given, setGiven] = useState<number>();

  // A call replaces the whole rating. So a click on a star sends the stored comment again.
  async function rate(rating: number, comment: string | undefined) {
    await chat.call("RateSupportConversation", { conversation_id: id, rating, comment });
    setGiven(rating);
  }

  return (
    <div className="carillon carillon-rating" dir={texts.dir}>
      <div role="status">{given ? texts.rated : texts.askRating}</div>
      <div>
        {[1, 2, 3, 4, 5].map(stars => (
          <IconButton
            key={stars}
            path={STAR}
            label={texts.stars(stars)}
            aria-pressed={stars === rating}
            data-filled={stars <= rating}
            onClick={() => run(() => rate(stars, comment))}
          />
        ))}
      </div>
      {feedback}
      {given && (
        <Form
          submit={texts.save}
          done={texts.saved}
          onSubmit={fields => rate(given, textOf(fields, "comment"))}
        >
          <Field
            label={texts.ratingComment}
            name="comment"
            defaultValue={comment}
            maxLength={COMMENT_LENGTH_MAX}
          />
        </Form>
      )}
    </div>
  );
}
