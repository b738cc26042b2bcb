/** A window on a drawing. The drawing fits it until the user zooms. */
import type { ComponentChildren, JSX } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";

import { Button } from "./basics";

/** In rem. */
const HEIGHT_MAX = 32;
/** A tall drawing shrinks no further by itself, because scrolling down keeps it readable. */
const READABLE_SCALE = 0.7;
/** Below it, links are too small to hit, and a click enlarges the drawing instead. */
const CLICKABLE_SCALE = 0.45;
const SCALE_MAX = 2;
const STEP = 1.4;
const WHEEL_STEP_PX = 100;

interface Props {
  label: string;
  /** The size of the drawing, in rem. */
  width: number;
  height: number;
  legend: ComponentChildren;
  children: ComponentChildren;
}

export const rem = (length: number): string => `${length}rem`;

export function Zoom({ label, width, height, legend, children }: Props): JSX.Element {
  const frame = useRef<HTMLDivElement>(null);
  const [room, setRoom] = useState(width);
  const [chosen, setChosen] = useState<{ scale: number; left: number; top: number } | undefined>();
  useLayoutEffect(() => {
    const observer = new ResizeObserver(([entry]) => {
      const remPx = parseFloat(getComputedStyle(document.documentElement).fontSize);
      if (entry !== undefined) setRoom(entry.contentRect.width / remPx);
    });
    if (frame.current !== null) observer.observe(frame.current);
    return () => observer.disconnect();
  }, []);
  useLayoutEffect(() => {
    frame.current?.scrollTo(chosen?.left ?? 0, chosen?.top ?? 0);
  }, [chosen]);

  const fitted = Math.min(1, room / width, Math.max(HEIGHT_MAX / height, READABLE_SCALE));
  const scale = chosen?.scale ?? fitted;
  const isTiny = scale < CLICKABLE_SCALE;
  /** Keeps the point under the pointer in place, or else the upper left corner. */
  const zoom = (factor: number, pointer?: MouseEvent): void => {
    const { left = 0, top = 0 } = frame.current?.getBoundingClientRect() ?? {};
    const [x, y] = pointer === undefined ? [0, 0] : [pointer.clientX - left, pointer.clientY - top];
    const next = Math.min(SCALE_MAX, Math.max(scale * factor, Math.min(fitted / STEP, HEIGHT_MAX / height)));
    const { scrollLeft = 0, scrollTop = 0 } = frame.current ?? {};
    setChosen({ scale: next, left: ((scrollLeft + x) * next) / scale - x, top: ((scrollTop + y) * next) / scale - y });
  };
  return (
    <>
      <div class="zoom-bar small">
        <span class="fine">{legend}</span>
        <div role="group" aria-label="Zoom">
          <Button icon="minus" label="Zoom out" onClick={() => zoom(1 / STEP)} />
          <output>{Math.round(scale * 100)} %</output>
          <Button icon="plus" label="Zoom in" onClick={() => zoom(STEP)} />
          <Button pressed={chosen === undefined} onClick={() => setChosen(undefined)}>
            Fit
          </Button>
        </div>
      </div>
      <div
        ref={frame}
        class="region zoom"
        style={{ maxHeight: rem(HEIGHT_MAX) }}
        role="group"
        aria-label={label}
        tabIndex={0}
        onClick={(event) => {
          if (isTiny) zoom(1 / scale, event);
        }}
        onWheel={(event) => {
          // A pinch on a touchpad arrives in this form too.
          if (!event.ctrlKey && !event.metaKey) return;
          event.preventDefault();
          zoom(STEP ** (-event.deltaY / WHEEL_STEP_PX), event);
        }}
      >
        <div style={{ width: rem(width * scale), height: rem(height * scale) }}>
          <div inert={isTiny} style={{ width: rem(width), height: rem(height), transform: `scale(${scale})` }}>
            {children}
          </div>
        </div>
      </div>
    </>
  );
}
