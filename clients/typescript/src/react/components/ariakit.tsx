// The library behind overlays.tsx. Import it only from deferred modules.
//
// It implements dialogs, popovers, menus and tabs. A deferred module loads on first use, so Ariakit stays out
// of the app's first bundle. An overlay is open while it is rendered: it only calls `onClose`, and its owner
// removes it. `useLayer` returns the element that holds it, in the browser's top layer.
import * as Ariakit from "@ariakit/react";
import { useId, useLayoutEffect, useMemo, useState, type ReactNode } from "react";
import { useBack } from "./back.ts";
import { useEnvironment } from "./context.tsx";
import { Icon, IconButton, ICONS } from "./icons.tsx";
import { useLayer } from "./layer.ts";
import type { DialogProps, MenuProps, PopoverProps } from "./overlays.tsx";

const GUTTER_PIXELS = 4;

export function Dialog({ title, onClose, className = "", children }: DialogProps) {
  const { texts } = useEnvironment();
  const titleId = useId();
  useBack(onClose);
  // A hidden marker at the dialog's place in the page. The layer is created near it.
  const [origin, setOrigin] = useState<HTMLElement | null>(null);
  // A nested dialog goes beside its parent, which then becomes inert as a whole.
  const layer = useLayer(origin?.closest<HTMLElement>(".carillon-dialog") ?? origin, onClose);
  const [hasInput, setHasInput] = useState(false);
  // The app may use the library Radix, whose dialogs lock the page with this style. Ariakit's own lock
  // restores all styles of the body, so the page would take no more clicks if both dialogs close together. So
  // it is off in that case.
  const isLocked = useMemo(() => origin?.ownerDocument.body.style.pointerEvents === "none", [origin]);

  const dialog = layer && (
    <Ariakit.Dialog
      open
      portalElement={layer}
      preventBodyScroll={!isLocked}
      // A click beside the dialog must not discard a form.
      onInput={event => (event.target as Element).closest("form") && setHasInput(true)}
      hideOnInteractOutside={!hasInput}
      onClose={() => onClose()}
      // React would pass the event on to a `<dialog>` of the app.
      render={<dialog open onClose={event => event.stopPropagation()} />}
      backdrop={<div className="carillon-backdrop" />}
      className={`carillon carillon-dialog ${className}`}
      dir={texts.dir}
      aria-labelledby={titleId}
    >
      <div className="carillon-dialog-title">
        <h2 id={titleId} className="carillon-ellipsis">
          <bdi>{title}</bdi>
        </h2>
        <Ariakit.DialogDismiss render={<IconButton path={ICONS.close} label={texts.close} />} />
      </div>
      {children}
    </Ariakit.Dialog>
  );

  return (
    <span hidden ref={setOrigin}>
      {dialog}
    </span>
  );
}

/** Ties an overlay to a button that Ariakit has not rendered, and returns the props of popovers and menus. */
function useAnchor(store: Ariakit.PopoverStore, anchor: HTMLElement, label: string, onClose: () => void) {
  const { texts } = useEnvironment();
  const portalElement = useLayer(anchor, onClose);
  useLayoutEffect(() => {
    store.setAnchorElement(anchor);
    store.setDisclosureElement(anchor);
  }, [store, anchor]);
  const dir = texts.dir ?? getComputedStyle(anchor).direction;
  if (!portalElement) return;
  return {
    portal: true,
    preserveTabOrder: false,
    portalElement,
    fixed: true,
    gutter: GUTTER_PIXELS,
    dir,
    "aria-label": label,
  };
}

export function Popover({ anchor, label, placement, onClose, className = "", children }: PopoverProps) {
  const store = Ariakit.usePopoverStore({ open: true, setOpen: open => open || onClose(), placement });
  const anchored = useAnchor(store, anchor, label, onClose);
  if (!anchored) return null;
  return (
    <Ariakit.Popover store={store} {...anchored} overlap className={`carillon carillon-popover ${className}`}>
      {children}
    </Ariakit.Popover>
  );
}

export function Menu({ anchor, label, items, onClose }: MenuProps) {
  const setOpen = (open: boolean) => open || onClose();
  const store = Ariakit.useMenuStore({ open: true, setOpen, placement: "bottom-end", focusLoop: true });

  useLayoutEffect(() => {
    store.setAutoFocusOnShow(true);
    store.setInitialFocus("first");
  }, [store]);

  const anchored = useAnchor(store, anchor, label, onClose);
  if (!anchored) return null;

  return (
    <Ariakit.Menu store={store} {...anchored} className="carillon carillon-popover carillon-menu">
      {items.map(({ label, path, danger, onSelect }) => (
        <Ariakit.MenuItem
          key={label}
          aria-label={label}
          data-danger={danger}
          // `onClick` closes the menu itself, after it has moved the focus.
          hideOnClick={false}
          onClick={() => {
            // A dialog that the item opens returns the focus to where it is now.
            anchor.focus();
            onClose();
            onSelect();
          }}
        >
          {path && <Icon path={path} />}
          {label}
        </Ariakit.MenuItem>
      ))}
    </Ariakit.Menu>
  );
}

/** Tabs by a stable id. `false` leaves one out, and a single tab shows only its content. */
export function Tabs({ tabs }: { tabs: Record<string, false | [label: string, content: ReactNode]> }) {
  const { texts } = useEnvironment();
  const prefix = useId();
  const [chosen, setChosen] = useState<string | null>();
  // Ariakit uses the ids in the DOM, so the prefix keeps those of two tab lists apart.
  const shown = Object.entries(tabs).flatMap(([id, tab]) => (tab ? [[prefix + id, ...tab] as const] : []));
  if (!shown.length) return <p className="carillon-note">{texts.error({ reason: "NOT_ALLOWED" })}</p>;
  const [selectedId, , content] = shown.find(([id]) => id === chosen) ?? shown[0]!;
  return (
    <Ariakit.TabProvider selectedId={selectedId} setSelectedId={setChosen} rtl={texts.dir === "rtl"}>
      <Ariakit.TabList className="carillon-tabs" hidden={shown.length === 1}>
        {shown.map(([id, label]) => (
          <Ariakit.Tab key={id} id={id}>
            {label}
          </Ariakit.Tab>
        ))}
      </Ariakit.TabList>
      <Ariakit.TabPanel key={selectedId} tabId={selectedId} className="carillon-stack" focusable={false}>
        {content}
      </Ariakit.TabPanel>
    </Ariakit.TabProvider>
  );
}
