import type { ComponentProps } from "react";

/** Outlines in a square of 24 units. */
export const ICONS = {
  attach: "M12 5v14M5 12h14",
  clock: "M12 4a8 8 0 1 0 0 16 8 8 0 0 0 0-16M12 8v4l3 2",
  close: "M6 6l12 12M18 6 6 18",
  delete: "M4 7h16M9 7V4h6v3M6 7l1 13h10l1-13",
  down: "M6 10l6 6 6-6",
  edit: "M4 20l1-5L16 4l4 4L9 19zM13 7l4 4",
  emoji: "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18M8.5 14.5q3.5 3 7 0M9 9.5v.5M15 9.5v.5",
  file: "M6 3h8l5 5v13H6zM13 3v6h6",
  flag: "M5 21V4h13l-3 4.5 3 4.5H5",
  pin: "M8 4h8l-1 6 3 4H6l3-4zM12 14v7",
  read: "M2 13l4 4 9-10M11 16l1 1 9-10",
  reply: "M10 5l-6 6 6 6M4 11h9q7 0 7 8",
  send: "M12 19V5M6 11l6-6 6 6",
  sent: "M5 13l4 4 9-10",
  bubble: "M4 5h16v11h-9l-4 4v-4H4z",
  thread: "M4 5h16v11h-9l-4 4v-4H4zM8 9h8M8 12h5",
  repost: "M4 11V7h15M16 4l3 3-3 3M20 13v4H5M8 14l-3 3 3 3",
  disconnected: "M4 4l16 16M8 8a5 5 0 0 0-1 10h11M11 6a6 6 0 0 1 7 5 4 4 0 0 1 3 5",
  copy: "M9 9h11v11H9zM5 15H4V4h11v1",
  forward: "M14 5l6 6-6 6M20 11h-9q-7 0-7 8",
  info: "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18M12 11v5M12 8v.01",
  mention: "M16 12a4 4 0 1 0-8 0 4 4 0 0 0 8 0v1.5a2.5 2.5 0 0 0 5 0V12a9 9 0 1 0-4 7.5",
  next: "M10 6l6 6-6 6",
  previous: "M14 6l-6 6 6 6",
  picture: "M4 5h16v14H4zM4 16l5-5 4 4 2-2 5 5M15.5 9v.01",
  download: "M12 4v11M7 11l5 5 5-5M5 20h14",
  place: "M12 21q7-7 7-11a7 7 0 0 0-14 0q0 4 7 11M12 10v.01",
  muted: "M4 4l16 16M7 8v5l-2 4h12M10 4.5a5 5 0 0 1 7 4.5v3M10.5 20h3",
  timer: "M7 4h10v3L7 17v3h10v-3L7 7z",
  link: "M10 14a4 4 0 0 0 6 0l3-3a4 4 0 0 0-6-6l-1 1M14 10a4 4 0 0 0-6 0l-3 3a4 4 0 0 0 6 6l1-1",
  lock: "M6 11h12v9H6zM8.5 11V8a3.5 3.5 0 0 1 7 0v3",
};

interface IconProps {
  /** An SVG path in a square of 24 units, drawn as an outline. */
  path: string;
  /** Mirrors the icon in right-to-left text. */
  directed?: boolean;
}

/** A decorative icon. Screen readers skip it. */
export function Icon({ path, directed }: IconProps) {
  return (
    <svg className="carillon-icon" viewBox="0 0 24 24" aria-hidden data-directed={directed}>
      <path d={path} />
    </svg>
  );
}

/** A round button with an icon. `label` is its name and its tooltip. */
export function IconButton(props: IconProps & { label: string } & ComponentProps<"button">) {
  const { path, directed, label, className = "", ...button } = props;
  return (
    <button
      type="button"
      className={`carillon-icon-button ${className}`}
      aria-label={label}
      title={label}
      {...button}
    >
      <Icon path={path} directed={directed} />
    </button>
  );
}

/** An icon or emoji that carries meaning. Screen readers read `label` instead of its children. */
export function Sign({ label, ...span }: { label: string } & ComponentProps<"span">) {
  return <span role="img" aria-label={label} title={label} {...span} />;
}
