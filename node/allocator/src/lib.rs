//! The global allocator: `use cartwheel_allocator as _;` makes a program allocate with mimalloc.
//!
//! The binary's own crate is not optimized, so declaring the allocator there would slow down every
//! allocation. Declaring it in the node would keep benchmarks from counting allocations.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
