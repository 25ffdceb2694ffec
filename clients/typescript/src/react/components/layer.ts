// Where overlays go in the page of another app.
//
// Dialogs, menus and popovers render into an element from `useLayer`. Their origin is the button or the place
// that has opened them. A portal into `body` would lose the theme, and be inert behind a modal dialog of the
// app.
import { useEffect, useLayoutEffect, useRef, useState } from "react";
import { useEscape } from "./hooks.ts";

/** The open layers. The last one is on top. */
const layers: HTMLElement[] = [];

/**
 * The element that gets an overlay: the nearest visible component around `origin`. It is not the origin's
 * row, which may leave the page. It is outside of any form, because a form cannot hold the form of a dialog.
 */
function hostOf(origin: HTMLElement): Element {
  let host = origin.parentElement?.closest(".carillon, .carillon-layer") ?? origin.parentElement;
  // A form that has a modal dialog inside is no obstacle: a host outside of that dialog would be inert.
  while (host && (host.closest("[inert], form:not(:has(dialog:modal))") || !host.checkVisibility()))
    host = host.parentElement;
  return host ?? document.body;
}

/**
 * Returns the element for an overlay. It is near `origin` in the document, so it has the same theme, and a dialog
 * of the app takes it for its own content. The browser paints it in the top layer, where nothing clips or covers it.
 */
export function useLayer(origin: HTMLElement | null, onClose: () => void): HTMLElement | undefined {
  const [layer, setLayer] = useState<HTMLElement>();
  const close = useRef(onClose);
  useEffect(() => void (close.current = onClose));
  useLayoutEffect(() => {
    if (!origin) return;
    const element = document.createElement("div");
    element.className = "carillon-layer";
    element.popover = "manual";
    hostOf(origin).appendChild(element).showPopover();
    // If the app hides the chat, an invisible dialog must not keep the page inert.
    const observer = new ResizeObserver(() => element.checkVisibility() || close.current());
    observer.observe(element);
    layers.push(element);
    setLayer(element);
    return () => {
      observer.disconnect();
      layers.splice(layers.indexOf(element), 1);
      element.remove();
    };
  }, [origin]);
  // Escape closes only the top layer. The focus must be on its origin, in it, or on an element around it,
  // such as `body`. Elsewhere the key belongs to the app.
  useEscape(focused => {
    if (!layer || layer !== layers.at(-1)) return;
    if (focused === origin || layer.contains(focused) || focused.contains(layer)) return onClose;
  });
  return layer;
}
