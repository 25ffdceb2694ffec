//! Empty: its manifest lists features of dependencies. See `scripts/build/unify-features.py`.
