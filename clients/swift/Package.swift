// swift-tools-version: 5.9
// build.sh creates the XCFramework and the generated sources. Only the part for Linux has run.
import PackageDescription

#if os(Linux)
    // For the tests: `build.sh --debug` creates the module and links the shared library.
    let targets: [Target] = [
        .systemLibrary(name: "CarillonFFI"),
        .target(
            name: "Carillon",
            dependencies: ["CarillonFFI"],
            linkerSettings: [.linkedLibrary("carillon_ffi")]
        ),
        .executableTarget(name: "ConformanceRunner", dependencies: ["Carillon"]),
    ]
#else
    let targets: [Target] = [
        .binaryTarget(name: "CarillonFFI", path: "CarillonFFI.xcframework"),
        .target(
            name: "Carillon",
            dependencies: ["CarillonFFI"],
            linkerSettings: [.linkedFramework("CoreFoundation"), .linkedFramework("Security")]
        ),
    ]
#endif

let package = Package(
    name: "Carillon",
    platforms: [.iOS(.v17), .macOS(.v14)],
    products: [.library(name: "Carillon", targets: ["Carillon"])],
    targets: targets
)
