/** The nodes of `carillon dev` use consecutive ports. Behind a proxy only the page's own node is reachable. */
export function endpoints(tokenUrl: string | undefined): string[] {
  // The page and its service worker are in the same folder.
  const { href, hostname, port, pathname } = new URL(".", location.href);
  const isLocal = ["localhost", "127.0.0.1", "[::1]"].includes(hostname);
  const isDirect = isLocal && !tokenUrl && port && pathname === "/";
  const ports = isDirect ? [1, 2, -1, -2].map(step => Number(port) + step) : [];
  return [href, ...ports.map(port => `http://${hostname}:${port}`)];
}
