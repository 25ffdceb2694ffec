import { useEffect, useMemo, useState, type ReactNode } from "react";
import { useTexts } from "./context.tsx";
import { library, useLibrary } from "./hooks.ts";
import { IconButton, ICONS } from "./icons.tsx";

const HIGHLIGHT = library(() => import("./highlight.tsx"));
/** The button shows its success for this time. */
const COPIED_MS = 2_000;

interface CodeBlockProps {
  code: string;
  language?: string;
  /** What to show instead of `code`: a part of it, or the code with styles of its own. That gets no colours. */
  children?: ReactNode;
}

/** A block of code. Its long lines scroll, so it takes the focus for the arrow keys. */
export function CodeBlock({ code, language = "", children }: CodeBlockProps) {
  const texts = useTexts();
  const colours = useLibrary(HIGHLIGHT, Boolean(language) && !children);
  const shown = useMemo(
    () => children ?? colours?.highlight(code, language) ?? code,
    [children, colours, code, language],
  );
  const [isCopied, setCopied] = useState(false);
  useEffect(() => {
    const timer = isCopied ? setTimeout(setCopied, COPIED_MS, false) : undefined;
    return () => clearTimeout(timer);
  }, [isCopied]);

  return (
    <div className="carillon-code" dir="ltr">
      <code className="carillon-code-block" tabIndex={0}>
        {shown}
      </code>
      {/* A page without HTTPS has no clipboard. */}
      {globalThis.navigator?.clipboard && (
        <IconButton
          path={isCopied ? ICONS.sent : ICONS.copy}
          label={isCopied ? texts.codeCopied : texts.copyCode}
          onClick={() => navigator.clipboard.writeText(code).then(() => setCopied(true), console.warn)}
        />
      )}
    </div>
  );
}
