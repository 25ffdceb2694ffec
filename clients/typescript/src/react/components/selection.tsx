// Keeps the reader's selection in a text that changes, such as a growing answer.
//
// A browser drops a selection when its nodes are replaced or rewritten. So each end of the selection is noted
// as a count of characters before React changes the text, and is set again afterwards.
import { Component, createRef, type ReactNode } from "react";

/** An end of the selection. `at` counts the characters of the text before it, and is unset outside of it. */
type End = { node: Node; offset: number; at: number | undefined };
type Snapshot = { ends: End[]; text: string } | null;

function endAt(root: Element, node: Node, offset: number): End {
  if (!root.contains(node)) return { node, offset, at: undefined };
  const before = new Range();
  before.setStart(root, 0);
  before.setEnd(node, offset);
  return { node, offset, at: before.toString().length };
}

/** Between two nodes, the start of a selection belongs to the later one, which may be on the next line. */
function pointAt(root: Element, at: number, isStart: boolean): [Node, number] {
  const walker = document.createTreeWalker(root, NodeFilter.SHOW_TEXT);
  for (let node; (node = walker.nextNode() as Text | null); at -= node.length)
    if (at < node.length || (at === node.length && !isStart)) return [node, at];
  return [root, root.childNodes.length];
}

/** The element of a text. A new `version` replaces the element. Only a class can read the DOM before a commit. */
export class SelectableText extends Component<{ className: string; version?: string; children: ReactNode }> {
  #root = createRef<HTMLDivElement>();

  override getSnapshotBeforeUpdate(): Snapshot {
    const root = this.#root.current!;
    const { anchorNode, anchorOffset, focusNode, focusOffset } = getSelection() ?? {};
    if (!anchorNode || !focusNode || !(root.contains(anchorNode) || root.contains(focusNode))) return null;
    const ends = [endAt(root, anchorNode, anchorOffset!), endAt(root, focusNode, focusOffset!)];
    return { ends, text: root.textContent };
  }

  override componentDidUpdate(_props: unknown, _state: unknown, snapshot: Snapshot) {
    if (!snapshot) return;
    const { ends, text } = snapshot;
    const root = this.#root.current!;
    const isIntact = text === root.textContent && ends.every(({ node }) => node.isConnected);
    // An end outside of this text may be gone, too.
    if (isIntact || ends.some(({ node, at }) => at === undefined && !node.isConnected)) return;

    // Marks before the selected words vanish when their style closes, so the words may have moved to the front.
    const inside = ends.flatMap(({ at }) => at ?? []);
    const start = Math.min(...inside);
    const found = root.textContent.lastIndexOf(text.slice(start, Math.max(...inside)), start);
    if (found < 0) return;
    const [anchor, focus] = ends.map(({ node, offset, at }): [Node, number] =>
      at === undefined ? [node, offset] : pointAt(root, at - start + found, at < Math.max(...inside)),
    );
    getSelection()!.setBaseAndExtent(...anchor!, ...focus!);
  }

  override render() {
    const { className, version, children } = this.props;
    return (
      <div key={version} ref={this.#root} className={className} dir="auto">
        {children}
      </div>
    );
  }
}
