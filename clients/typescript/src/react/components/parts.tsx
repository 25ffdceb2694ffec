// The parts that an app can replace, the empty states, and the boundary that contains the failure of a part.
//
// An app passes its parts to `ChatProvider`. Each component reads them from there, and falls back to its
// default.
import { Component, type ComponentType, type ReactNode } from "react";
import type { PostProps } from "../social/post.tsx";
import type { MessageActionsProps } from "./actions.tsx";
import type { AvatarProps } from "./avatar.tsx";
import type { ComposerButtonsProps } from "./composer-buttons.tsx";
import { useEnvironment } from "./context.tsx";
import type { EmojiPickerProps } from "./emoji.tsx";
import { Icon, ICONS } from "./icons.tsx";
import type { ConversationRowProps } from "./list.tsx";
import type { MessageProps } from "./message.tsx";

/** Each part has a default that is exported with the prefix `Default`. Render it in your part to wrap it. */
export interface Parts {
  Message: ComponentType<MessageProps>;
  MessageActions: ComponentType<MessageActionsProps>;
  ConversationRow: ComponentType<ConversationRowProps>;
  Avatar: ComponentType<AvatarProps>;
  ComposerButtons: ComponentType<ComposerButtonsProps>;
  EmojiPicker: ComponentType<EmojiPickerProps>;
  EmptyState: ComponentType<EmptyStateProps>;
  /** Its default is in @carillon/client/react/social. */
  Post?: ComponentType<PostProps>;
}

export interface EmptyStateProps {
  /** What is empty. With `loading` and `offline`, that is not known yet. */
  kind: "conversations" | "archive" | "messages" | "posts" | "loading" | "offline";
  /** The default text. */
  text: string;
}

/** What a list or a timeline shows without rows or messages. */
export function EmptyState(props: EmptyStateProps) {
  const { EmptyState: Part = DefaultEmptyState } = useEnvironment().parts;
  return <Part {...props} />;
}

/** An icon above the text. */
export function DefaultEmptyState({ kind, text }: EmptyStateProps) {
  return (
    <p className="carillon-empty" data-kind={kind}>
      {kind !== "loading" && <Icon path={kind === "offline" ? ICONS.disconnected : ICONS.bubble} />}
      <span>{text}</span>
    </p>
  );
}

interface BoundaryProps {
  /** What the children show. A new value gets a new try. */
  subject: unknown;
  fallback: ReactNode;
  children: ReactNode;
}

/**
 * Keeps a failure within one message or row. The first failure renders new elements, because a browser's
 * translation or an extension may have replaced the old ones. The second one shows `fallback`.
 */
export class Boundary extends Component<BoundaryProps> {
  override state = { subject: this.props.subject, isBroken: false, isRetry: false };

  static getDerivedStateFromError = () => ({ isBroken: true });

  static getDerivedStateFromProps = ({ subject }: BoundaryProps, state: Boundary["state"]) =>
    subject === state.subject ? null : { subject, isBroken: false, isRetry: false };

  override componentDidCatch() {
    if (!this.state.isRetry) this.setState({ isBroken: false, isRetry: true });
  }

  override render() {
    return this.state.isBroken ? this.props.fallback : this.props.children;
  }
}
