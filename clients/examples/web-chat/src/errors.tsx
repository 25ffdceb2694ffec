import { IconButton } from "@carillon/client/react/components";
import { useEffect, useState } from "react";
import { ICONS } from "./icons.ts";

const listeners = new Set<(error: Error) => void>();

/** Shows an error that belongs to no form, such as a reaction that the cluster has rejected. */
export function reportError(error: Error) {
  console.error(error);
  listeners.forEach(listener => listener(error));
}

export function ErrorToast() {
  const [error, setError] = useState<Error>();
  useEffect(() => {
    listeners.add(setError);
    return () => void listeners.delete(setError);
  }, []);
  if (!error) return null;
  return (
    <div className="toast" role="alert">
      {error.message}
      <IconButton path={ICONS.close} label="Dismiss" onClick={() => setError(undefined)} />
    </div>
  );
}

export function ErrorLine({ error }: { error: Error | undefined }) {
  return (
    error && (
      <p className="error" role="alert">
        {error.message}
      </p>
    )
  );
}
