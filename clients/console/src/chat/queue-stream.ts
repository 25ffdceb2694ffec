// Tells an agent's page that the queue of a team has changed. The SDK has no view for that, so this is a
// stream of its own (docs/chat/support.md).
//
// The queue has the customers who wait for a support team. The client sends `hello`, gets `welcome`, and then
// sends `watch`. A frame only says that the queue has changed, and the page then reads it again.
import type { contract } from "@carillon/client";
import { useEffect, useEffectEvent, useRef, useState } from "react";

/** The next attempt comes after a random part of this time, unless an overloaded node names a spread. */
const RETRY_MS = 3_000;
const SPREAD_MS_MAX = 60_000;
/** As in the node: a stream without a frame for this many heartbeat intervals is dead. */
const SILENT_INTERVALS_MAX = 3;

/**
 * `live` is proven by a frame about the team. The node sends the first one soon after `watch`, but only to a
 * member of the team. In all other states the caller must poll.
 */
export type QueueState = "connecting" | "waiting" | "live";

/** Holds a stream as the agent, which watches `team`, and calls `onChange` after each change of its queue. */
export function useQueueStream(user_id: string, team: string | undefined, onChange: () => void): QueueState {
  const [[hasStarted, setStarted], [liveTeam, setLiveTeam]] = [useState(false), useState<string>()];
  // Set while a stream is open. Another team needs only another `watch`, and no new stream.
  const sendWatch = useRef<() => void>(undefined);
  const changed = useEffectEvent(onChange);
  const teams = useEffectEvent(() => (team ? [team] : []));
  useEffect(() => sendWatch.current?.(), [team]);

  useEffect(() => {
    // A reload stays the same device, because a user has only 100 of them.
    const device_id = (sessionStorage.queueDevice ??= `console-queue-${crypto.randomUUID().slice(0, 8)}`);
    let [socket, timer] = [undefined as WebSocket | undefined, 0];
    let spreadMs = 0;

    const send = (frame: contract.ClientFrame) => socket!.send(JSON.stringify(frame));
    // `timer` is the heartbeat of an open stream, or else the wait for the next attempt. `clearTimeout`
    // ends both.
    function end(reconnects: boolean) {
      socket!.onopen = socket!.onmessage = socket!.onclose = null;
      socket!.close();
      sendWatch.current = undefined;
      clearTimeout(timer);
      setStarted(true);
      setLiveTeam(undefined);
      if (reconnects)
        timer = window.setTimeout(connect, Math.random() * (spreadMs > 0 ? spreadMs : RETRY_MS));
    }

    function connect() {
      let silentIntervals = 0;
      spreadMs = 0;
      const beat = () => (++silentIntervals > SILENT_INTERVALS_MAX ? end(true) : send({ heartbeat: {} }));
      socket = new WebSocket(
        `${location.origin.replace("http", "ws")}/carillon.v1.Chat/Connect`,
        "carillon.v1.json",
      );
      // `pinned` keeps the node from redirecting the stream: the console can reach only its own node.
      socket.onopen = () => send({ hello: { user_id, device_id, platform: "console-queue", pinned: true } });
      socket.onclose = () => end(true);

      socket.onmessage = ({ data }) => {
        const frame: contract.ServerFrame = JSON.parse(data);
        const { welcome, disconnect, error, support_queue_changed: change } = frame;
        silentIntervals = 0;
        // An overloaded node sends this error before it closes the stream. Other frames give NaN, so `end`
        // uses `RETRY_MS`.
        spreadMs = Math.min(Number(error?.metadata?.spread_ms), SPREAD_MS_MAX);
        // Another stream has replaced this one, or the device was removed. A reconnect would undo that.
        if (disconnect) end(!/REPLACED|DEVICE_REMOVED/.test(disconnect.reason ?? ""));
        if (change) (setLiveTeam(change.team_id), changed());
        if (!welcome) return;

        // An active device would delay the notifications of the agent's phone.
        if (welcome.features?.includes("push")) send({ activity: { active: false } });
        // The id only has to be unique, because no code waits for the response.
        sendWatch.current = () => send({ request_id: Date.now(), watch: { support_team_ids: teams() } });
        sendWatch.current();
        timer = window.setInterval(beat, welcome.heartbeat_interval_ms);
        setStarted(true);
      };
    }

    connect();
    return () => end(false);
  }, [user_id]);

  return !hasStarted ? "connecting" : team && team === liveTeam ? "live" : "waiting";
}
