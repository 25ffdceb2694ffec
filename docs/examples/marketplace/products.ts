export const SELLER = "sam";
export const PRODUCTS = [
  { id: "lamp", name: "Brass lamp", price: "€45" },
  { id: "bike", name: "City bike", price: "€120" },
  { id: "desk", name: "Oak desk", price: "€80" },
];
