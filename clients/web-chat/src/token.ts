/** Your backend returns a token only for the user who has signed in. */
export async function fetchToken(tokenUrl: string, user: string): Promise<string> {
  const response = await fetch(tokenUrl + encodeURIComponent(user));
  if (!response.ok) throw new Error(`cannot get a token: ${await response.text()}`);
  return response.text();
}
