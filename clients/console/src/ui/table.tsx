// The table of all pages. It sorts only the rows that it has: `<More>` fetches further ones from the node.
import { ChevronDown, ChevronUp } from "lucide-react";
import { useState, type ReactNode } from "react";
import { Button } from "./blocks.tsx";
import { count } from "./format.ts";

export interface Column<Row> {
  title: string;
  cell: (row: Row) => ReactNode;
  /** Makes the column sortable. */
  sort?: (row: Row) => number | string | undefined;
  /** Aligns the column to the right, for numbers and buttons. */
  end?: boolean;
}

interface TableProps<Row> {
  label: string;
  rows: Row[] | undefined;
  /** `false` leaves a column out. Titles must be unique. */
  columns: (Column<Row> | false)[];
  /** Needed if rows have state, such as an open dialog, and change their order. */
  rowKey?: (row: Row) => string | number | undefined;
  empty?: ReactNode;
  /** How many rows it shows at first, and adds with each click. */
  step?: number;
}

/** A table that sorts, scrolls sideways on a phone, and renders long lists in steps. */
export function Table<Row>({ label, rows = [], rowKey, empty, step = 50, ...props }: TableProps<Row>) {
  const columns = props.columns.filter(column => !!column);
  const [shown, setShown] = useState(step);
  // `sign` is 1 for ascending. A click reverses it. A first click sorts descending in a column with `end`,
  // which usually has numbers.
  const [order, setOrder] = useState({ title: "", sign: 1 });
  if (!rows.length) return empty;

  const value = columns.find(column => column.title === order.title)?.sort;
  const sorted = value
    ? rows.toSorted((first, second) => {
        // The node's JSON leaves out 0, so a missing value sorts as 0.
        const [a, b] = [value(first) ?? 0, value(second) ?? 0];
        return order.sign * (a < b ? -1 : a > b ? 1 : 0);
      })
    : rows;

  return (
    <>
      <div className="table" role="group" aria-label={label} tabIndex={0}>
        <table aria-label={label}>
          <thead>
            <tr>
              {columns.map(({ title, sort, end }) => {
                const sign = order.title === title ? order.sign : 0;
                const direction = sign ? (sign > 0 ? "ascending" : "descending") : undefined;
                return (
                  <th key={title} data-end={end} aria-sort={direction}>
                    {sort ? (
                      <button onClick={() => setOrder({ title, sign: -sign || (end ? -1 : 1) })}>
                        {title}
                        {sign !== 0 && (sign > 0 ? <ChevronUp /> : <ChevronDown />)}
                      </button>
                    ) : (
                      title
                    )}
                  </th>
                );
              })}
            </tr>
          </thead>
          <tbody>
            {sorted.slice(0, shown).map((row, index) => (
              <tr key={rowKey?.(row) ?? index}>
                {columns.map(({ title, cell, end }) => (
                  <td key={title} data-end={end}>
                    {cell(row)}
                  </td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      {rows.length > shown && (
        <div className="row muted">
          <Button onClick={() => setShown(shown + step)}>Show more</Button>
          {count(shown)} of {count(rows.length)}
        </div>
      )}
    </>
  );
}

/** The button that fetches the next page of `usePages`. */
export function More({
  query,
}: {
  query: { hasNextPage: boolean; isFetching: boolean; fetchNextPage(): unknown };
}) {
  return (
    query.hasNextPage && (
      <div className="row">
        <Button disabled={query.isFetching} onClick={() => query.fetchNextPage()}>
          Load more
        </Button>
      </div>
    )
  );
}
