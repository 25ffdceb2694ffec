// The field for a new post. It is the messenger's composer on the timeline of the user's posts, so a post has
// files, mentions and a draft, and waits in the outbox without a network.
import { useMemo } from "react";
import { Avatar } from "../components/avatar.tsx";
import { Composer } from "../components/composer.tsx";
import { Context, useEnvironment } from "../components/context.tsx";
import type { LiveFeed } from "../feed.ts";
import { useProfile, useTimeline } from "../views.ts";
import { Post } from "./post.tsx";
import { useSocialTexts } from "./texts.ts";

export interface PostComposerProps {
  /** The result of `useFeed`. `@` suggests its authors, beside the user's followers. */
  feed: LiveFeed;
  className?: string;
}

/** The field for a new post, and below it the posts that wait to be sent or were rejected. */
export function PostComposer({ feed, className = "" }: PostComposerProps) {
  const environment = useEnvironment();
  const { chat } = environment;
  const texts = useSocialTexts();
  const profile = useProfile(chat, chat.user);
  const posts = useTimeline(chat, `posts:${chat.user}`);
  // The composer suggests the senders of its timeline's items.
  const items = [...feed.items.filter(item => !item.own).reverse(), ...posts.items];
  // The feed may get a post before the outbox gets its acknowledgement. A feed's item has no id of the outbox,
  // so the text tells that both are the same.
  const newestText = feed.items.find(item => item.own)?.text;
  const unsent = posts.items.filter(
    ({ seq, delivery, text }) => seq === undefined && !(delivery.state === "sending" && text === newestText),
  );
  const relabelled = useMemo(
    () => ({ ...environment, texts: { ...texts, message: texts.newPost, send: texts.publish } }),
    [environment, texts],
  );

  return (
    <div className={`carillon carillon-feed ${className}`} dir={texts.dir}>
      <div className="carillon-post-composer">
        <Avatar name={profile?.name || chat.user} userId={chat.user} picture={profile?.avatar_url} />
        <Context value={relabelled}>
          <Composer
            timeline={{ ...posts, items }}
            autoFocus={false}
            onSent={feed.hasNewer ? feed.jumpToNewest : undefined}
          />
        </Context>
      </div>
      {unsent.reverse().map(item => (
        <Post key={item.id} item={item} />
      ))}
    </div>
  );
}
