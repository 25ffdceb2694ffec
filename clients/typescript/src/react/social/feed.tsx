// The list of a feed's posts. It has no scroller of its own, so it scrolls with the page.
import { useEffect, useRef } from "react";
import { ViewerHost } from "../components/attachments.tsx";
import { useChat } from "../components/context.tsx";
import { EmptyState } from "../components/parts.tsx";
import { LinkButton } from "../components/text.tsx";
import type { LiveFeed } from "../feed.ts";
import { useStatus } from "../views.ts";
import { Failure } from "./failure.tsx";
import { Post } from "./post.tsx";
import { useSocialTexts } from "./texts.ts";

export interface FeedViewProps {
  /** The result of `useFeed`. */
  feed: LiveFeed;
  /** Called with the id for a `CommentsPanel`. Without it, posts have no button for comments. */
  onComments?: (threadId: string) => void;
  className?: string;
}

/** The posts of a feed, newest first. It loads older ones when its end is on the screen. */
export function FeedView({ feed, onComments, className = "" }: FeedViewProps) {
  const { items, loading, hasOlder, hasNewer, loadOlder, reload, repost } = feed;
  const texts = useSocialTexts();
  const { state } = useStatus(useChat());
  const end = useRef<HTMLDivElement>(null);
  // The SDK retries a transient error, so it is shown as the offline state and not as an error.
  const isRetrying = feed.error?.isTransient;
  const error = isRetrying ? undefined : feed.error;

  // A new observer reports at once, so the next page loads if the end is still on the screen.
  useEffect(() => {
    if (!hasOlder) return;
    const observer = new IntersectionObserver(entries => entries.at(-1)!.isIntersecting && loadOlder());
    observer.observe(end.current!);
    return () => observer.disconnect();
  }, [hasOlder, loadOlder, items.at(-1)?.id]);

  // No event reports the likes and the comments of others, so they are read when the user returns.
  useEffect(() => {
    addEventListener("focus", reload);
    return () => removeEventListener("focus", reload);
  }, [reload]);

  function renderEmpty() {
    if (loading) return <EmptyState kind="loading" text={texts.loading} />;
    if (isRetrying || state !== "online") return <EmptyState kind="offline" text={texts.feedNotLoaded} />;
    return <EmptyState kind="posts" text={texts.noPosts} />;
  }

  return (
    <section
      className={`carillon carillon-feed ${className}`}
      dir={texts.dir}
      aria-label={texts.feed}
      aria-busy={loading}
    >
      <Failure error={error} />
      {hasNewer && <LinkButton label={texts.newestPosts} onClick={feed.jumpToNewest} />}
      {!items.length && !error && renderEmpty()}
      <ViewerHost>
        {items.map(item => (
          <Post key={item.id} {...{ item, repost, onComments }} />
        ))}
      </ViewerHost>
      <div ref={end} hidden={!hasOlder}>
        <LinkButton label={loading ? texts.loading : texts.olderPosts} onClick={loadOlder} />
      </div>
    </section>
  );
}
