import { ICONS as SHARED } from "@carillon/client/react/components";

/** Outlines in a square of 24 units, for `Icon` and `IconButton`. */
export const ICONS = {
  ...SHARED,
  archive: "M3 5h18v4H3zM5 9v10h14V9M10 13h4",
  back: "M14 6l-6 6 6 6",
  compose: "M11 4H4v16h16v-7M10 14l1-4 7-7 3 3-7 7z",
  contacts:
    "M9 5a3.5 3.5 0 1 0 0 7 3.5 3.5 0 0 0 0-7M3 20q.5-5 6-5t6 5M16 5.5a3.3 3.3 0 0 1 0 6M18 15.5q2.7 1 3 4.5",
  details: "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18M12 11v5M12 8v.1",
  search: "M10.5 4a6.5 6.5 0 1 0 0 13 6.5 6.5 0 0 0 0-13M15.5 15.5 20 20",
  settings: "M4 7h9M17 7h3M15 4.5v5M4 17h3M11 17h9M9 14.5v5",
};
