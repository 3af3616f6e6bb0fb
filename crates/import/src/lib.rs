//! Imports and exports: copies keys between a cluster and files, or between a cluster and a Redis server.
