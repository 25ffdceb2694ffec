/**
 * Calls, user tokens and webhooks for application backends of Carillon.
 *
 * <p>The package {@code v1} has the messages of the contract. docs/backend/java.md has examples.
 */
package dev.carillon.backend;
