import Foundation

/// Why a call failed.
public struct ChatError: LocalizedError, Equatable {
    /// The stable reason, for programs, such as `MUTED` or `OUTBOX_FULL`.
    public let reason: String
    /// The human-readable text.
    public let message: String
    /// Whether the same call can succeed later.
    public let isTransient: Bool
    /// The id of the call in the node's log, if a node has answered.
    public let requestId: String?

    public var errorDescription: String? { message }
}

/// Returns an error of the library as a `ChatError`, and any other error as it is.
func converted(_ error: Error) -> Error {
    // The library is the Rust SDK. Its generated bindings throw `HandleError`, which apps must not
    // see.
    guard case HandleError.Failed(let info) = error else { return error }
    return ChatError(
        reason: info.reason, message: info.message, isTransient: info.isTransient,
        requestId: info.requestId)
}

/// Makes a call of the library, and throws its error as a `ChatError`.
@MainActor
func checked<T>(_ call: @MainActor () async throws -> T) async throws -> T {
    do {
        return try await call()
    } catch {
        throw converted(error)
    }
}
