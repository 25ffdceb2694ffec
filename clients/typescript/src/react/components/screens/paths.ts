/** The icons that only dialogs have. They load with them. */
export const PATHS = {
  block: "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18M5.6 5.6l12.8 12.8",
  device: "M4 5h16v11H4zM2 19h20",
  leave: "M10 4H5v16h5M10 12h10M16 8l4 4-4 4",
  link: "M10 14l4-4M11 7l2-2a4.2 4.2 0 0 1 6 6l-2 2M13 17l-2 2a4.2 4.2 0 0 1-6-6l2-2",
  person: "M10 4a4 4 0 1 0 0 8 4 4 0 0 0 0-8M3 20q1-5 7-5t7 5M19 8v6M16 11h6",
  phone: "M7 3h10v18H7zM11 18h2",
};
