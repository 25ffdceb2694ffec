// The options of esbuild that keep the package within its size. The runners of the scenarios have them, too.

/** The properties to shorten. None may reach an application, the platform, the store or another tab. */
const NAMES = `
  accepted acceptsGeneration addPage afterSeq beyondGap bySeq cached callTimeoutMs catchUpEntriesMax
  clearCache closeAfter closing deleteMessages deleteOutboxEntry diagnose endError exists fetchProfile
  hasUser histories inFlight inFlightMax isAtEnd isClosed isOpen isReading isStale lacksNext lead listen
  missing missingSeqs newer older onBreak onClosed onEnd onEphemeralEvent onEvent onFrame onOpen onProgress
  onRejected onSend onSignal onTokenRejected outbox outboxEntry prefer putFile putHistory putMessage
  putOutboxEntry putProfiles putRow readReceipts refreshAt renewAtMs retriesErrors retryAtMs running
  saveCursor sendFrame sendTimeoutMs sends through tried typingEndsMs unacknowledgedBytes untilMs untyped
  wanted`;

export const shrink = {
  mangleProps: new RegExp(`^(${NAMES.trim().split(/\s+/).join("|")})$`),
  // Only /carillon.js needs the statements with this label.
  dropLabels: ["STANDALONE"],
  minifySyntax: true,
};
