// Ready-made components for feeds. They have an entry point of their own, so that a messenger does not load
// them. They need ../styles.css and ../social.css.
export { CommentsPanel, type CommentsPanelProps } from "./comments.tsx";
export { PostComposer, type PostComposerProps } from "./composer.tsx";
export { FeedView, type FeedViewProps } from "./feed.tsx";
export { FollowButton, FollowRequests, UserLine, type UserLineProps } from "./following.tsx";
export { DefaultPost, type PostCommands, type PostProps } from "./post.tsx";
