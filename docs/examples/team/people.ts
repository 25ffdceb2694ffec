// The customers of the app, and their people. A real app has them in its database.
export const COMPANIES: Record<string, string> = { acme: "Acme", globex: "Globex" };

export const PEOPLE = [
  { id: "acme.ann", name: "Ann Lee", role: "Product manager" },
  { id: "acme.bob", name: "Bob Okafor", role: "Backend engineer" },
  { id: "acme.carla", name: "Carla Ruiz", role: "Designer" },
  { id: "acme.dev", name: "Dev Patel", role: "Mobile engineer" },
  { id: "acme.mia", name: "Mia Novak", role: "Customer support" },
  { id: "globex.eve", name: "Eve Martin", role: "Head of sales" },
  { id: "globex.finn", name: "Finn Berg", role: "Account manager" },
];

/** Returns "acme" for "acme.ann". */
export const tenantOf = (id: string) => id.split(".")[0];
