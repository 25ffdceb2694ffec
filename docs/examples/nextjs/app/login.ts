"use server";
import { jwtVerify, SignJWT } from "jose";
import { cookies } from "next/headers";
import { redirect } from "next/navigation";

const key = (name: string) => Buffer.from(process.env[name]!, "base64url");
const sign = (user: string, keyName: string, life: string) =>
  new SignJWT({ sub: user }).setProtectedHeader({ alg: "HS256" }).setIssuedAt().setExpirationTime(life).sign(key(keyName));

export async function logIn(form: FormData) {
  // Check the password in your own accounts here.
  if (form.get("password") !== process.env.PASSWORD) redirect("/?failed=1");
  const session = await sign(String(form.get("user")), "SESSION_KEY", "7d");
  (await cookies()).set("session", session, { httpOnly: true, sameSite: "lax" });
}

export const logOut = async () => void (await cookies()).delete("session");

export async function currentUser() {
  const session = (await cookies()).get("session")?.value ?? "";
  return jwtVerify(session, key("SESSION_KEY")).then(({ payload }) => payload.sub, () => undefined);
}

export async function chatToken() {
  return sign((await currentUser()) ?? redirect("/"), "CARILLON_TOKEN_KEY", "1h");
}
