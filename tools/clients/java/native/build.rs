//! Sets the linker options of the shared library.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // The JVM unloads a library with its class loader, which the library's threads can outlive.
    println!("cargo::rustc-cdylib-link-arg=-Wl,-z,nodelete");
}
