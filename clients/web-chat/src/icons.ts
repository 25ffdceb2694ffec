/** Outlines in a square of 24 units, for `Icon` and `IconButton`. */
export const ICONS = {
  archive: "M3 5h18v4H3zM5 9v10h14V9M10 13h4",
  back: "M14 6l-6 6 6 6",
  close: "M6 6l12 12M18 6 6 18",
  compose: "M11 4H4v16h16v-7M10 14l1-4 7-7 3 3-7 7z",
  details: "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18M12 11v5M12 8v.1",
  search: "M10.5 4a6.5 6.5 0 1 0 0 13 6.5 6.5 0 0 0 0-13M15.5 15.5 20 20",
};
