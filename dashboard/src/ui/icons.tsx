/** Icons, drawn on a grid of 16 × 16. They are decoration: the text beside them has the same meaning. */
import type { JSX } from "preact";

const PATHS = {
  overview: "M2 9h2.5l2-5.5 3 9 2-3.5H14",
  queues: "M2.5 4h11M2.5 8h11M2.5 12h6",
  tasks: "M2.5 4.2l1.2 1.2 2-2.4M8.5 4.2h5M2.5 11.2l1.2 1.2 2-2.4M8.5 11.2h5",
  batches: "M1.8 6h4v4h-4zM10.2 2h4v4h-4zM10.2 10h4v4h-4zM5.8 8H8M10.2 4H8v8h2.2",
  dead: "M5.3 2h5.4L14 5.3v5.4L10.7 14H5.3L2 10.7V5.3zM6 6l4 4M10 6l-4 4",
  schedules: "M2.5 3.5h11v10h-11zM2.5 6.8h11M5.5 2v3M10.5 2v3",
  workers: "M4.5 4.5h7v7h-7zM6.5 2v2.5M9.5 2v2.5M6.5 11.5V14M9.5 11.5V14M2 6.5h2.5M2 9.5h2.5M11.5 6.5H14M11.5 9.5H14",
  operations: "M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3",
  cluster:
    "M8 2.5a1.8 1.8 0 110 3.6 1.8 1.8 0 010-3.6zM3.6 10a1.8 1.8 0 110 3.6 1.8 1.8 0 010-3.6zM12.4 10a1.8 1.8 0 110 3.6 1.8 1.8 0 010-3.6zM7.1 5.9l-2.6 4.3M8.9 5.9l2.6 4.3M5.4 11.8h5.2",
  elections: "M2.5 12.5h11M3 10.5l-.8-6 3.3 2.3L8 3l2.5 3.8 3.3-2.3-.8 6z",
  webhooks: "M2.5 8h7.5M7 4.8L10.2 8 7 11.2M13.5 3v10",
  usage: "M8 2a6 6 0 110 12A6 6 0 018 2zM8 2v6l4.2 4.2M8 8h6",
  settings:
    "M2 4.5h6M11.5 4.5H14M2 11.5h2.5M8 11.5h6M9.7 2.8a1.7 1.7 0 110 3.4 1.7 1.7 0 010-3.4zM6.2 9.8a1.7 1.7 0 110 3.4 1.7 1.7 0 010-3.4z",
  search: "M7 2.5a4.5 4.5 0 110 9 4.5 4.5 0 010-9zM10.3 10.3l3.2 3.2",
  pause: "M5.5 3.5v9M10.5 3.5v9",
  play: "M5 3l7.5 5L5 13z",
  sun: "M8 5.2a2.8 2.8 0 110 5.6 2.8 2.8 0 010-5.6zM8 1.5v1.3M8 13.2v1.3M1.5 8h1.3M13.2 8h1.3M3.4 3.4l.9.9M11.7 11.7l.9.9M3.4 12.6l.9-.9M11.7 4.3l.9-.9",
  moon: "M13 9.6A5.6 5.6 0 116.4 3a4.5 4.5 0 006.6 6.6z",
  system: "M2 3h12v8H2zM5.5 13.5h5M8 11v2.5",
  menu: "M2.5 4.5h11M2.5 8h11M2.5 11.5h11",
  close: "M4 4l8 8M12 4l-8 8",
  copy: "M5.5 5.5h8v8h-8zM10.5 5.5v-3h-8v8h3",
  check: "M3 8.5l3.2 3.2L13 4.8",
  right: "M6 3.5L10.5 8 6 12.5",
  down: "M3.5 6L8 10.5 12.5 6",
  up: "M8 13V3.5M4 7.2L8 3.2l4 4",
  downward: "M8 3v9.5M4 8.8l4 4 4-4",
  more: "M3.5 8h.01M8 8h.01M12.5 8h.01",
  minus: "M3 8h10",
  skip: "M4 3.5 10 8l-6 4.5zM12.5 3.5v9",
  plus: "M8 3v10M3 8h10",
  edit: "M3 13l.7-3 7-7 2.3 2.3-7 7zM9.3 4.4l2.3 2.3",
  trash: "M2.5 4.5h11M6 4.5v-2h4v2M4 4.5l.7 9h6.6l.7-9M6.7 7v4M9.3 7v4",
  download: "M8 2.5v7.5M4.7 7L8 10.3 11.3 7M2.5 13.5h11",
  warning: "M8 2.3l6.2 11.2H1.8zM8 6.5v3.2M8 11.7h.01",
  info: "M8 1.8a6.2 6.2 0 110 12.4A6.2 6.2 0 018 1.8zM8 7.3v3.7M8 5h.01",
  clock: "M8 2a6 6 0 110 12A6 6 0 018 2zM8 4.8V8l2.2 1.6",
  retry: "M13 8a5 5 0 11-1.6-3.7M13.2 2.2v2.9h-2.9",
  ready: "M8 2a6 6 0 110 12A6 6 0 018 2z",
  leased: "M8 2a6 6 0 110 12A6 6 0 018 2zM6.7 5.6L10.4 8l-3.7 2.4z",
  completed: "M8 2a6 6 0 110 12A6 6 0 018 2zM5.4 8.2l1.9 1.9 3.4-3.9",
  failed: "M8 2a6 6 0 110 12A6 6 0 018 2zM6 6l4 4M10 6l-4 4",
  cancelled: "M8 2a6 6 0 110 12A6 6 0 018 2zM3.9 12.1l8.2-8.2",
  star: "M8 2.2l1.7 3.7 4 .5-3 2.7.8 4L8 11.1l-3.5 2 .8-4-3-2.7 4-.5z",
  signout: "M9.5 2.5h-6v11h6M6.5 8h7.5M11.3 5.3L14 8l-2.7 2.7",
  unlink:
    "M6.8 9.2L4.9 11a2.3 2.3 0 01-3.2-3.2l1.8-1.9M9.2 6.8L11 4.9a2.3 2.3 0 013.2 3.2l-1.8 1.9M5.2 2.2l.6 2M2.2 5.2l2 .6M10.8 13.8l-.6-2M13.8 10.8l-2-.6",
  shield: "M8 1.8l5.2 2v4c0 3.2-2.2 5.4-5.2 6.4-3-1-5.2-3.2-5.2-6.4v-4z",
} as const;

export type IconName = keyof typeof PATHS;

export function Icon({ name }: { name: IconName }): JSX.Element {
  return (
    <svg class="icon" viewBox="0 0 16 16" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}
