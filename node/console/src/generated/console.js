// Built from clients/console.
