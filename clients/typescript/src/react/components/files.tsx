import { useEffect, useState } from "react";
import { useEnvironment } from "./context.tsx";
import { Icon, IconButton, ICONS } from "./icons.tsx";

/** Whether all browsers can show the file. Other formats are sent as files. */
export const isPicture = (file: File) => /^image\/(avif|gif|jpeg|png|webp)$/.test(file.type);

/** The files that the composer will send. */
export function FileList({ files, onRemove }: { files: File[]; onRemove: (index: number) => void }) {
  const { texts } = useEnvironment();
  return (
    <ul className="carillon-files">
      {files.map((file, index) => (
        <li key={index}>
          {isPicture(file) ? <Preview file={file} /> : <Icon path={ICONS.file} />}
          <bdi className="carillon-ellipsis">{file.name}</bdi>
          <IconButton
            path={ICONS.close}
            label={texts.removeFile(file.name)}
            onClick={() => onRemove(index)}
          />
        </li>
      ))}
    </ul>
  );
}

function Preview({ file }: { file: File }) {
  const [url, setUrl] = useState<string>();
  useEffect(() => {
    const created = URL.createObjectURL(file);
    setUrl(created);
    return () => URL.revokeObjectURL(created);
  }, [file]);
  return <img src={url} alt="" />;
}
