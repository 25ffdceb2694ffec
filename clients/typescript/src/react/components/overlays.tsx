// Dialogs, menus and popovers. Render one only while it is open: its library loads then.
//
// This file has only the props, and components that load ariakit.tsx on first use. So the library stays out
// of an app's first bundle.
import { useState, type ReactNode } from "react";
import { deferred } from "./deferred.tsx";
import { IconButton } from "./icons.tsx";

export { deferred };

/** The SVG path of three dots. */
const MORE = "M5 12h.1M12 12h.1M19 12h.1";

export interface Closable {
  /** Called when the user closes it. Stop rendering it then. */
  onClose: () => void;
}

export interface DialogProps extends Closable {
  title: string;
  className?: string;
  /** An element with `data-autofocus` gets the focus first. */
  children: ReactNode;
}

export interface PopoverProps extends Closable {
  /** The button that has opened it. */
  anchor: HTMLElement;
  /** The name for screen readers. */
  label: string;
  placement?: `${"top" | "bottom"}${"" | "-start" | "-end"}`;
  className?: string;
  children: ReactNode;
}

export interface MenuItem {
  label: string;
  /** The SVG path of an `Icon`. */
  path?: string;
  danger?: boolean;
  onSelect: () => void;
}

export interface MenuProps extends Pick<PopoverProps, "anchor" | "label" | "onClose"> {
  items: MenuItem[];
}

/** A modal dialog with a title and a close button. */
export const Dialog = deferred<DialogProps>(async () => (await import("./ariakit.tsx")).Dialog);
/** A panel beside a button. */
export const Popover = deferred<PopoverProps>(async () => (await import("./ariakit.tsx")).Popover);
/** A menu beside a button. */
export const Menu = deferred<MenuProps>(async () => (await import("./ariakit.tsx")).Menu);

export interface MenuButtonProps extends Pick<MenuProps, "label" | "items"> {
  /** The path of the button's icon. Default: three dots. */
  path?: string;
  className?: string;
}

/** An icon button that opens a menu. It is empty without items. */
export function MenuButton({ label, items, path, className = "" }: MenuButtonProps) {
  const [anchor, setAnchor] = useState<HTMLElement>();
  if (!items.length) return null;
  return (
    <>
      <IconButton
        path={path ?? MORE}
        label={label}
        className={path ? className : `carillon-more ${className}`}
        aria-haspopup="menu"
        aria-expanded={Boolean(anchor)}
        onClick={event => setAnchor(anchor ? undefined : event.currentTarget)}
      />
      {anchor && <Menu anchor={anchor} label={label} items={items} onClose={() => setAnchor(undefined)} />}
    </>
  );
}
