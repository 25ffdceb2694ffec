import { useEnvironment } from "../components/context.tsx";

/** Explains an error to the user. It is empty without one. */
export function Failure({ error }: { error: Error | undefined }) {
  const { texts } = useEnvironment();
  if (!error) return null;
  return (
    <p className="carillon-error" role="alert">
      {texts.error(error)}
    </p>
  );
}
